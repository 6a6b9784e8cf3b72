package consensus

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// AppendEntriesPipeline implements raft.Transport. It opens a [leaderPipeline] to a follower that
// has accepted a request. That follower can still be far behind.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	follower := t.Match.recipient(id)
	inner, err := t.NetworkTransport.AppendEntriesPipeline(id, to)
	if err != nil {
		return nil, err
	}

	recordMatch := func(r *raft.AppendEntriesRequest) (current bool) {
		current = t.Match.record(follower, r)
		if current {
			t.trackCatchUp(id, r)
		}

		return current
	}
	keepalive := func() time.Duration { return t.intervals.betweenAppends(t.Acks.age(id)) }
	p := newLeaderPipeline(inner, leaderChecks{
		mayLead:     t.member.MayLead,
		awaitStored: t.log.AwaitStored,
		recordMatch: recordMatch,
		latestAck:   func() Ack { return t.Acks.latestOf(id) },
		getLog:      t.log.GetLog,
	}, keepalive)
	p.window.maxEntries = t.config.MaxAppendEntries

	t.wg.Go(p.relay)
	return p, nil
}

// leaderPipeline sends requests to a follower in order, and relays the replies, which arrive in the
// same order.
//
// After the first unsuccessful reply, raft reads no more replies (replication.go, pipelineDecode),
// but may still send: pipelineReplicate chooses at random if it has something to send and
// pipelineDecode has exited. With the pipeline of raft's transport, that send blocks forever. The
// follower then receives nothing more from this leader, and Shutdown does not return. So
// leaderPipeline closes itself after an unsuccessful reply.
type leaderPipeline struct {
	raft.AppendPipeline
	leaderChecks
	answers chan raft.AppendFuture
	latest  latestAppend
	window  appendWindow
	replied chan struct{} // signaled after each reply, and closed when relay exits

	once   sync.Once
	closed chan struct{}
}

// leaderChecks holds the callbacks into the member and the log that a pipeline to one peer needs.
type leaderChecks struct {
	mayLead     func(term uint64) error                         // fails if this member must not send as the leader
	awaitStored func(ended <-chan struct{}, index uint64) error // waits for this member's own disk
	recordMatch func(*raft.AppendEntriesRequest) bool           // see MatchIndex.record
	latestAck   func() Ack                                      // returns the peer's latest heartbeat
	getLog      func(index uint64, entry *raft.Log) error       // reads this member's log
}

func newLeaderPipeline(inner raft.AppendPipeline, checks leaderChecks, keepalive func() time.Duration) *leaderPipeline {
	return &leaderPipeline{
		AppendPipeline: inner,
		leaderChecks:   checks,
		latest:         latestAppend{keepalive: keepalive},
		answers:        make(chan raft.AppendFuture),
		closed:         make(chan struct{}),
		window:         appendWindow{latestAck: checks.latestAck},
		replied:        make(chan struct{}, 1),
	}
}

// latestAppend remembers the latest request on a pipeline, to suppress redundant requests. raft
// sends an AppendEntries every CommitTimeout to propagate the commit index. Most of an idle node's
// work would be sending an unchanged commit index.
//
// Only the sending goroutine uses latestAppend.
type latestAppend struct {
	// keepalive returns the interval at which even a redundant request is sent; see idleIntervals.
	keepalive func() time.Duration

	sentAt             time.Time
	last, term, commit uint64 // the follower's last entry, the leader's term, and the commit index
}

// isRedundant reports whether a request can be skipped, because it carries nothing new and no
// keep-alive is due. Otherwise it records the request as the latest.
func (l *latestAppend) isRedundant(args *raft.AppendEntriesRequest) bool {
	now := time.Now()
	next := latestAppend{
		keepalive: l.keepalive,
		sentAt:    now,
		last:      args.PrevLogEntry,
		term:      args.Term,
		commit:    args.LeaderCommitIndex,
	}
	if n := len(args.Entries); n > 0 {
		next.last = args.Entries[n-1].Index
	} else {
		unchanged := next.last == l.last && next.term == l.term && next.commit == l.commit
		keepaliveDue := now.Sub(l.sentAt) >= l.keepalive()
		if unchanged && !keepaliveDue {
			return true
		}
	}

	*l = next
	return false
}

// AppendEntries implements raft.AppendPipeline. It splits a large request, because raft would send
// trimmed entries only with the next write, or after CommitTimeout. It returns no future: raft uses
// only the error (replication.go, pipelineSend), and reads the replies from Consumer.
func (p *leaderPipeline) AppendEntries(
	args *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	for sent := 0; ; {
		trimEntries(args, maxSplitBytes)
		parts := splitRequest(args)
		for _, part := range parts {
			if err := p.send(part); err != nil {
				return nil, err
			}
		}

		// raft regains control in between, so that it sends a newer commit index.
		if sent += len(args.Entries); sent > maxProposals || len(parts) > 1 || !p.advance(args) {
			return nil, nil
		}
	}
}

// advance replaces the entries of a full request with those that follow, and reports whether there
// are any. raft takes one request's worth per write or CommitTimeout, so the end of a burst would
// wait for many timeouts. raft continues after the last entry of args (replication.go, pipelineSend).
//
// A deposed leader may read its successor's entries here. send checks the term afterwards, so they
// are never sent.
func (p *leaderPipeline) advance(args *raft.AppendEntriesRequest) bool {
	n := len(args.Entries)
	if n == 0 || n != p.window.maxEntries {
		return false
	}

	last := args.Entries[n-1]
	var next []*raft.Log
	for index := last.Index + 1; len(next) < n; index++ {
		entry := new(raft.Log)
		if p.getLog(index, entry) != nil { // the end of the log; raft reports any other error itself
			break
		}
		next = append(next, entry)
	}

	if len(next) > 0 {
		args.PrevLogEntry, args.PrevLogTerm, args.Entries = last.Index, last.Term, next
	}
	return len(next) > 0
}

// send sends a request, unless this member may no longer lead or the request is redundant.
func (p *leaderPipeline) send(args *raft.AppendEntriesRequest) error {
	if err := p.mayLead(args.Term); err != nil {
		return err
	}
	if p.latest.isRedundant(args) {
		return nil
	}

	args.Leader = notBindingMark //nolint:staticcheck // no lease counts a pipeline's replies
	p.window.sent(len(args.Entries))
	_, err := p.AppendPipeline.AppendEntries(args, new(raft.AppendEntriesResponse))

	// Wait after the send, so that the entries that arrive meanwhile share the next request.
	if err == nil {
		time.Sleep(p.window.gapAfter(len(args.Entries))) // short, so it need not end with the pipeline
	}
	for err == nil && p.window.isFull() {
		if _, open := <-p.replied; !open {
			return raft.ErrPipelineShutdown
		}
	}
	return err
}

// Consumer implements raft.AppendPipeline.
func (p *leaderPipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// Close implements raft.AppendPipeline.
func (p *leaderPipeline) Close() error {
	p.once.Do(func() { close(p.closed) })
	return p.AppendPipeline.Close()
}

// relay forwards replies to raft until the pipeline is closed or a request fails. A request without
// a reply counts as failed. So does any request once the peer has been admitted again, and raft then
// opens a new pipeline.
func (p *leaderPipeline) relay() {
	defer close(p.replied)
	for {
		var answer raft.AppendFuture
		select {
		case answer = <-p.AppendPipeline.Consumer():
		case <-p.closed:
			return
		}

		failed := !answer.Response().Success || answer.Response().Term > answer.Request().Term
		if !failed && !p.recordMatch(answer.Request()) {
			failed, answer.Response().Success = true, false
		}
		if !failed {
			p.window.answered(len(answer.Request().Entries), time.Since(answer.Start()))
			syncutil.Signal(p.replied)
			if p.awaitEntries(answer.Request()) != nil {
				break // raft must not count this reply toward a commit
			}
		}

		select {
		case p.answers <- answer:
		case <-p.closed:
			return
		}
		if failed {
			break
		}
	}
	_ = p.AppendPipeline.Close() // netPipeline.Close never fails
}

// awaitEntries waits until the entries of a request are on this node's disk.
func (p *leaderPipeline) awaitEntries(r *raft.AppendEntriesRequest) error {
	if len(r.Entries) == 0 {
		return nil
	}
	return p.awaitStored(p.closed, r.Entries[len(r.Entries)-1].Index)
}
