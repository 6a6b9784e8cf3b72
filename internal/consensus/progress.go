package consensus

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// A network can deliver heartbeats but drop entries, for example if the MTU of the leader's port is
// too small. Followers then keep a leader that commits nothing. A leadership transfer fails too,
// because no follower can catch up. So such a leader steps aside: it stops sending for the rest of
// its term, and the followers elect a new leader.
//
// If only a minority is affected, the cluster works, but those followers are as good as down. The
// leader reports them as stalled.

const (
	// noProgressTimeout is how long entries may wait without progress towards a majority.
	noProgressTimeout = 10 * time.Second
	// stepAsideInterval is the minimum time before the same member steps aside again.
	stepAsideInterval = time.Minute
)

var errSteppedAside = errors.New("this leader has stepped aside for a new election")

// ackedPieces counts how often each peer has acknowledged pieces of large messages (see package
// flowcontrol). It shows progress on a slow link, where the match index can stay unchanged for much
// longer than noProgressTimeout.
type ackedPieces struct {
	mu    sync.Mutex
	count map[raft.ServerID]uint64
}

// Progressed records that a peer has acknowledged part of a large message. It does not block.
func (r *Raft) Progressed(peer string) {
	r.pieces.mu.Lock()
	defer r.pieces.mu.Unlock()
	if r.pieces.count == nil {
		r.pieces.count = map[raft.ServerID]uint64{}
	}
	r.pieces.count[raft.ServerID(peer)]++
}

func (p *ackedPieces) countOf(peer raft.ServerID) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.count[peer]
}

// peerProgress is a follower's last observed progress, and when it was first observed.
type peerProgress struct {
	match  uint64 // the match index
	pieces uint64 // how often it has acknowledged parts of large messages
	since  time.Time

	unreachableAt time.Time // when its latest heartbeat was last seen to have failed
}

// replication tracks the progress of a leader's followers that lack entries.
type replication struct {
	term  uint64 // the leader's term; a change restarts the tracking
	peers map[raft.ServerID]peerProgress
}

// watchProgress warns if this leader cannot replicate entries to a majority. If the other voters
// can elect a successor, the leader also steps aside: it sends nothing for the rest of its term.
func (r *Raft) watchProgress() {
	var seen replication
	var warnedAt, steppedAsideAt time.Time
	for range syncutil.Every(r.ctx, time.Second) {
		seen = r.observeProgress(seen)
		r.noProgress.Store(r.stalledFollowers(seen))

		stuck := r.stuckVoters(seen)
		if len(stuck) == 0 {
			continue
		}

		why := fmt.Errorf("heartbeats are answered, but for %v no log entries have reached %s: check the MTU of this node's network, and the disks there",
			r.progressTimeout().Round(time.Second), strings.Join(stuck, ", "))
		switch {
		case time.Since(steppedAsideAt) >= stepAsideInterval && r.othersCanElect():
			steppedAsideAt = time.Now()
			warnedAt = time.Now()
			r.config.Node.Warn(why, "this leader commits nothing; stepping aside for a new election")
			r.config.Node.Weaken(stepAsideInterval) // let the other members campaign first
			r.steppedAsideIn.Store(seen.term)       // makes MayLead fail in this term
		case time.Since(warnedAt) >= stepAsideInterval:
			warnedAt = time.Now()
			r.config.Node.Warn(why, "this leader commits nothing")
		}
	}
}

// StepAside makes this member send nothing more as the leader of term, so that the others elect a
// new one. Unlike a transfer, it waits for no reply. It reports whether this member led that term.
func (r *Raft) StepAside(term uint64) bool {
	return r.leadsIn(term) && r.steppedAsideIn.Swap(term) != term
}

// progressTimeout is noProgressTimeout, or more if this leader's own disk is slow. The followers'
// disks may be as slow, and another leader would do no better.
func (r *Raft) progressTimeout() time.Duration {
	return sched.Extend(max(noProgressTimeout, min(writeMargin*r.writeLatency(), maxElectionTimeout)))
}

// observeProgress returns the progress of the followers that lack entries. before is the result of
// the previous call. A follower makes progress when its match index rises, or when it acknowledges
// a piece of a large message, such as a snapshot.
func (r *Raft) observeProgress(before replication) replication {
	if !r.IsLeader() || r.stalled() != nil { // the followers are not to blame for this node's disk
		return replication{}
	}

	now := replication{term: r.CurrentTerm(), peers: map[raft.ServerID]peerProgress{}}
	for _, s := range r.Servers() {
		match, pieces := r.Transport.Match.Index(s.ID, now.term), r.pieces.countOf(s.ID)
		if string(s.ID) == r.config.Self || match >= r.LastIndex() {
			continue
		}

		p, known := before.peers[s.ID]
		if !known || before.term != now.term || match != p.match || pieces != p.pieces {
			p = peerProgress{match: match, pieces: pieces, since: time.Now()}
		}
		if r.Transport.Unreachable(s.ID) {
			p.unreachableAt = time.Now()
		}
		now.peers[s.ID] = p
	}
	return now
}

// stalledFollowers returns the followers that have answered heartbeats for progressTimeout, and
// have made no progress.
func (r *Raft) stalledFollowers(seen replication) *[]raft.ServerID {
	var stalled []raft.ServerID
	for id, p := range seen.peers {
		if min(time.Since(p.since), time.Since(p.unreachableAt)) >= r.progressTimeout() {
			stalled = append(stalled, id)
		}
	}
	return &stalled
}

// IsStalled reports whether a follower of this leader answers heartbeats, but stores no entries. Its
// disk hangs, or its network drops large packets. It cannot help to commit.
func (r *Raft) IsStalled(s raft.Server) bool {
	noProgress := r.noProgress.Load()
	return r.hung.has(s.ID) || noProgress != nil && slices.Contains(*noProgress, s.ID)
}

// stuckVoters returns the voters that lack the oldest uncommitted entry and have made no progress
// for progressTimeout. It returns nil if the remaining voters are a majority.
func (r *Raft) stuckVoters(seen replication) (stuck []string) {
	if r.LastIndex() <= r.CommitIndex() {
		return nil
	}

	// Entries of earlier terms commit only together with an entry of this term. So until the leader
	// is ready, a follower needs the whole log.
	neededIndex := r.CommitIndex() + 1
	if r.readyTerm.Load() != seen.term {
		neededIndex = r.LastIndex()
	}
	for _, s := range r.OtherVoters() {
		if p, lacks := seen.peers[s.ID]; lacks && p.match < neededIndex && time.Since(p.since) >= r.progressTimeout() {
			stuck = append(stuck, string(s.ID))
		}
	}

	if voters := len(Voters(r.Servers())); voters-len(stuck) > voters/2 {
		return nil
	}
	return stuck
}

// othersCanElect reports whether the other voters form a majority without this leader, counting
// only responsive voters whose disks are not hung.
func (r *Raft) othersCanElect() bool {
	others := slices.DeleteFunc(r.OtherVoters(), func(s raft.Server) bool { return r.hung.has(s.ID) })
	isRecent := func(a Ack) bool { return time.Since(a.Sent) < r.config.HeartbeatTimeout }
	answering, _ := r.Transport.Acks.Count("" /* self */, others, isRecent)
	return answering > len(Voters(r.Servers()))/2
}
