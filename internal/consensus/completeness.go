package consensus

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
)

// completeness checks Leader Completeness (Raft paper, section 5.4.3): a leader has all committed
// entries. raft derives that property from durable votes and logs. If several disks are rolled
// back, a majority can continue without committed entries, even in a term that already had a
// leader. raft would then make other members drop entries that they have applied, or mix the two
// logs.
//
// So a member asks each new leader whether it has the last entry that the member has applied. If
// the leader lacks the entry, the member neither follows that leader nor votes for it, until a
// later reply confirms the entry. Such a leader commits nothing unless a majority agrees with it.
//
// The member follows a leader that does not reply within timeout, because that leader may be slow,
// or run a version without this request. The member keeps asking until it gets a reply. In the
// meantime, the log does not let a leader overwrite applied entries.
//
// It is safe for concurrent use.
type completeness struct {
	// mayFollow asks another member whether it has this member's last applied entry. It returns
	// ErrUnanswered if there is no reply, and another error if the entry is missing there.
	mayFollow    func(ctx context.Context, member string, term uint64) error
	timeout      time.Duration // how long raft's requests wait for a reply; also the retry interval
	queryTimeout time.Duration // the timeout of one query

	mu         sync.Mutex
	leader     string // the leader that was asked last
	term       uint64 // that leader's term
	err        error  // that leader's reply
	askedAt    time.Time
	asking     bool          // a query to that leader is in flight
	ready      chan struct{} // closed after the first reply in a term, or after timeout
	closeReady func()        // may be called repeatedly

	incomplete map[string]time.Time // the members that lack the entry, and when each was last asked
}

// ErrUnanswered means that a member did not reply to the query whether it has an entry.
var ErrUnanswered = errors.New("the member has not answered")

// errIncomplete rejects requests from leaders and candidates that lack this member's last applied
// entry.
var errIncomplete = errors.New("the sender lacks entries that this member has applied")

// askLeader asks the leader of a term whether it has this member's last applied entry, unless it
// has already confirmed the entry or was asked recently. It returns a channel that is closed when
// raft may receive that leader's requests. It returns nil for a deposed leader: raft will reject
// its requests, and its successor's reply must not be lost. spawn starts a goroutine.
func (c *completeness) askLeader(
	ctx context.Context, spawn func(func()) bool, leader string, term uint64,
) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()

	if term < c.term {
		return nil
	}

	if isNewLeader := c.term != term || c.leader != leader; isNewLeader {
		ready := make(chan struct{})
		c.leader, c.term = leader, term
		c.err = ErrUnanswered
		c.ready = ready
		c.closeReady = sync.OnceFunc(func() { close(ready) })
	} else if confirmed := c.err == nil; confirmed || c.asking || time.Since(c.askedAt) < c.timeout {
		return c.ready
	}

	c.asking = true
	c.askedAt = time.Now()
	closeReady := c.closeReady
	spawn(func() {
		defer closeReady()
		stopWaiting := time.AfterFunc(c.timeout, closeReady) // a slow leader is followed unchecked
		defer stopWaiting.Stop()
		err := c.query(ctx, leader, term)

		c.mu.Lock()
		defer c.mu.Unlock()
		if c.leader != leader || c.term != term {
			return // a newer leader has been asked since
		}
		c.asking = false
		if !errors.Is(err, ErrUnanswered) { // without a reply, the previous reply remains valid
			c.err = err
		}
	})
	return c.ready
}

// askCandidate queries a candidate again, at most once per timeout, if it lacked this member's last
// applied entry. It may have received the entry since.
func (c *completeness) askCandidate(ctx context.Context, spawn func(func()) bool, candidate string, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if asked, lacks := c.incomplete[candidate]; lacks && time.Since(asked) >= c.timeout {
		c.incomplete[candidate] = time.Now()
		spawn(func() { _ = c.query(ctx, candidate, term) })
	}
}

// query asks another member whether it has this member's last applied entry, and records the reply.
func (c *completeness) query(ctx context.Context, member string, term uint64) error {
	ctx, cancel := sched.WithTimeout(ctx, c.queryTimeout)
	defer cancel()
	err := c.mayFollow(ctx, member, term)

	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		delete(c.incomplete, member)
	case !errors.Is(err, ErrUnanswered):
		if c.incomplete == nil {
			c.incomplete = map[string]time.Time{}
		}
		c.incomplete[member] = time.Now()
	}
	return err
}

// check returns an error for a request of a leader or candidate that is known to lack this member's
// last applied entry.
func (c *completeness) check(request any) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		return c.checkLeader(r.RPCHeader, r.Term)
	case *raft.InstallSnapshotRequest:
		return c.checkLeader(r.RPCHeader, r.Term)
	case *raft.RequestVoteRequest:
		return c.checkCandidate(r.RPCHeader)
	case *raft.RequestPreVoteRequest:
		return c.checkCandidate(r.RPCHeader)
	}
	return nil
}

// checkLeader returns an error if the sender is the leader that was asked last, and has replied
// that it lacks this member's last applied entry. The caller holds the lock.
func (c *completeness) checkLeader(from raft.RPCHeader, term uint64) error {
	wasAsked := term == c.term && string(from.Addr) == c.leader
	lacksEntry := c.err != nil && !errors.Is(c.err, ErrUnanswered)
	if !wasAsked || !lacksEntry {
		return nil
	}
	return fmt.Errorf("%w: %w", errIncomplete, c.err)
}

// checkCandidate returns an error if the sender is known to lack this member's last applied entry.
// The caller holds the lock.
func (c *completeness) checkCandidate(from raft.RPCHeader) error {
	if _, lacks := c.incomplete[string(from.Addr)]; lacks {
		return errIncomplete
	}
	return nil
}

// askSender asks the leader or candidate that sent a request, if needed, whether it has this
// member's last applied entry; see [completeness]. raft must not receive the request until the
// returned channel is closed. A nil channel means that there is no need to wait.
func (t *Transport) askSender(request any) (ready <-chan struct{}) {
	var from raft.RPCHeader
	var term uint64
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		from, term = r.RPCHeader, r.Term
	case *raft.InstallSnapshotRequest:
		from, term = r.RPCHeader, r.Term
	case *raft.RequestVoteRequest:
		t.completeness.askCandidate(t.ctx, t.wg.Go, string(r.Addr), r.Term)
		return nil
	case *raft.RequestPreVoteRequest:
		t.completeness.askCandidate(t.ctx, t.wg.Go, string(r.Addr), r.Term)
		return nil
	default:
		return nil
	}

	if term < t.member.Term() {
		return nil // raft rejects it
	}
	return t.completeness.askLeader(t.ctx, t.wg.Go, string(from.Addr), term)
}

// afterSenderCheck calls handle with rpc. If the sender is a new leader, it first waits for that
// leader to say whether it has this member's last applied entry, or for a timeout; see
// [completeness]. That wait and the call then happen on another goroutine.
func (t *Transport) afterSenderCheck(rpc raft.RPC, handle func(raft.RPC)) {
	ready := t.askSender(rpc.Command)
	if ready == nil {
		handle(rpc)
		return
	}

	select {
	case <-ready: // the common case: the leader was already checked
		handle(rpc)
		return
	default:
	}

	t.wg.Go(func() {
		select {
		case <-ready:
			handle(rpc)
		case <-t.ctx.Done():
			rpc.Respond(nil, net.ErrClosed)
		}
	})
}
