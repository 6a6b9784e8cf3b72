package consensus

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// A network can pass heartbeats and drop entries, for example if the MTU of the leader's port is too
// small. Followers then keep a leader that commits nothing. A leadership transfer fails too, since no
// follower can catch up. So such a leader falls silent for the rest of its term, and the others elect
// one of themselves.

const (
	// noProgressTimeout is how long entries may wait without progress towards a majority.
	noProgressTimeout = 10 * time.Second
	// giveWayInterval is the least time between two such elections by one member.
	giveWayInterval = time.Minute
)

var errGaveWay = errors.New("this leader has given way, since its entries reach no majority")

// pieces counts, for each peer, the parts of large messages that it has acknowledged. On a slow link
// the match index can stand still for much longer than noProgressTimeout.
type pieces struct {
	mu    sync.Mutex
	count map[raft.ServerID]uint64
}

// Progressed records that a peer has acknowledged a part of a message. It does not block.
func (r *Raft) Progressed(peer string) {
	r.pieces.mu.Lock()
	defer r.pieces.mu.Unlock()
	if r.pieces.count == nil {
		r.pieces.count = map[raft.ServerID]uint64{}
	}
	r.pieces.count[raft.ServerID(peer)]++
}

func (p *pieces) of(peer raft.ServerID) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.count[peer]
}

// peerProgress is how far a follower had come, and since when.
type peerProgress struct {
	match, pieces uint64
	since         time.Time
}

// replication follows the progress of a leader's followers while entries wait for their commit.
type replication struct {
	term, commit uint64
	peers        map[raft.ServerID]peerProgress
}

// watchProgress warns if this leader's entries reach no majority, and gives way if that can help.
func (r *Raft) watchProgress() {
	var seen replication
	var warned, gaveWay time.Time
	for range syncutil.Every(r.ctx, time.Second) {
		stuck := r.stuckVoters(&seen)
		if len(stuck) == 0 {
			continue
		}
		why := fmt.Errorf("heartbeats are answered, but for %v no log entries have reached %s: check the MTU of this node's network, and the disks there",
			r.progressTimeout().Round(time.Second), strings.Join(stuck, ", "))
		switch {
		case time.Since(gaveWay) >= giveWayInterval && r.othersCanElect():
			gaveWay, warned = time.Now(), time.Now()
			r.config.Node.Warn(why, "this leader commits nothing, so another one will be elected")
			r.config.Node.GiveWay(giveWayInterval)
			r.silentIn.Store(seen.term)
		case time.Since(warned) >= giveWayInterval:
			warned = time.Now()
			r.config.Node.Warn(why, "this leader commits nothing")
		}
	}
}

// progressTimeout is noProgressTimeout, or more if this leader's own disk is slow. The followers'
// disks may be as slow, and another leader would do no better.
func (r *Raft) progressTimeout() time.Duration {
	return max(noProgressTimeout, min(writeMargin*r.writeLatency(), maxElectionTimeout))
}

// stuckVoters updates seen. If the voters that have the oldest uncommitted entry, or make progress,
// are no majority, it returns the others.
func (r *Raft) stuckVoters(seen *replication) (stuck []string) {
	term, commit := r.CurrentTerm(), r.CommitIndex()
	if !r.IsLeader() || r.LastIndex() <= commit || r.stalled() != nil {
		*seen = replication{}
		return nil
	}
	if seen.term != term || seen.commit != commit {
		*seen = replication{term, commit, map[raft.ServerID]peerProgress{}}
	}
	// An entry of an earlier term commits only with one of this term, so all are needed then.
	needed := commit + 1
	if r.ready.Load() != term {
		needed = r.LastIndex()
	}
	for _, s := range r.OtherVoters() {
		now := peerProgress{r.Transport.Match.Index(s.ID, term), r.pieces.of(s.ID), time.Now()}
		before, known := seen.peers[s.ID]
		switch {
		case !known || now.match != before.match || now.pieces != before.pieces:
			seen.peers[s.ID] = now
		case now.match < needed && time.Since(before.since) >= r.progressTimeout():
			stuck = append(stuck, string(s.ID))
		}
	}
	if voters := len(Voters(r.Servers())); voters-len(stuck) > voters/2 {
		return nil
	}
	return stuck
}

// othersCanElect reports whether the other voters that answer, and whose disks work, are a majority
// without this leader.
func (r *Raft) othersCanElect() bool {
	others := slices.DeleteFunc(r.OtherVoters(), func(s raft.Server) bool { return r.hung.has(s.ID) })
	answering, _ := r.Transport.Acks.Count("", others, func(a Ack) bool { return time.Since(a.Sent) < r.config.HeartbeatTimeout })
	return answering > len(Voters(r.Servers()))/2
}
