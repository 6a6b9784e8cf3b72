package replica

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/storage"
)

// commitPollPerMember, times the number of members, is how long a follower without watches waits
// between requests for the commit index. The leader thus receives about 300 such requests per
// second, however many followers there are.
const commitPollPerMember = 3 * time.Millisecond

// denseInterval is the interval between entries below which a follower need not request the commit
// index, because each AppendEntries request carries it.
const denseInterval = 2 * time.Millisecond

// eagerPeriod is how long a follower requests every commit without delay, after a delay has turned
// out to be useless because no entry was applied during it. The writers are then probably waiting
// for this node's watchers, so each delay would slow them down.
const eagerPeriod = time.Second

// followCommits long-polls the leader for the commit index. With watches, this node applies entries
// as soon as they are committed. Without watches, it applies them soon after, for stale reads. A
// follower would otherwise learn that the last entries are committed only from the leader's next
// message, 100 ms or more later.
func (r *Replica) followCommits() {
	var lastRequest, eagerSince time.Time
	for try := 0; r.ctx.Err() == nil; {
		switch {
		case r.config.Feed.Watchers() == 0: // no hurry: limit the load on the leader
			select {
			case <-r.config.Feed.FirstWatcher():
			case <-time.After(time.Duration(len(r.raft.Servers())) * commitPollPerMember):
			case <-r.ctx.Done():
			}
		case time.Since(lastRequest) < denseInterval && time.Since(eagerSince) >= eagerPeriod:
			// Entries arrive so fast that AppendEntries requests carry the commit index soon
			// enough. Delay the next request until they pause.
			if appliedMore := r.awaitApplyPause(); !appliedMore {
				eagerSince = time.Now()
			}
		}

		lastRequest = time.Now()
		changed := r.LeaderChanged()
		// The leader has nobody to poll, so it waits for a leader change, as if none were known.
		onLeader := func(context.Context) error { return ErrUnknownLeader }
		switch r.AtLeader(r.ctx, onLeader, r.awaitCommit) {
		case nil:
			try = 0
		case ErrUnknownLeader:
			select {
			case <-changed:
			case <-r.ctx.Done():
			}
		default:
			try++
			if r.PauseForLeader(r.ctx, try, changed) != nil {
				try = 0
			}
		}
	}
}

// awaitApplyPause waits until no entry has been applied for denseInterval. It reports whether any
// entry was applied during the call.
func (r *Replica) awaitApplyPause() bool {
	first := r.state.Applied()
	for before := uint64(0); before < r.state.Applied() && r.ctx.Err() == nil; {
		before = r.state.Applied()
		time.Sleep(denseInterval)
	}
	return r.state.Applied() > first
}

// awaitCommit waits until the leader has committed the next entry, and this node has applied it. It
// returns nil if no entry is committed within InactivityTimeout.
func (r *Replica) awaitCommit(ctx context.Context, leader string) error {
	pollCtx, cancel := context.WithTimeout(ctx, r.config.InactivityTimeout)
	defer cancel()

	nextIndex := r.state.Applied() + 1
	reply, err := r.peers.Call(pollCtx, leader, protocol.MethodCommitted, binary.BigEndian.AppendUint64(nil, nextIndex))
	switch {
	case err != nil && pollCtx.Err() != nil && ctx.Err() == nil: // only the long poll has timed out
		return nil
	case err != nil:
		return err
	}

	commit, err := decodeCommitment(reply)
	if err == nil && commit.term == 0 { // the leader has changed, or no longer has that entry
		err = errs.ErrNoLeader
	}
	if err != nil {
		return err
	}

	r.raft.Transport.Commit(commit.toCommitted(leader)) // advances raft's commit index
	return r.AwaitApplied(pollCtx, commit.entry.Index)
}

// serveCommitted serves MethodCommitted at the leader. It replies once the requested index is
// committed and applied. It must not use the lease, which would bind the followers, and delay
// failovers.
func (r *Replica) serveCommitted(ctx context.Context, payload []byte) ([]byte, error) {
	if len(payload) != 8 {
		return nil, protocol.ErrMalformed
	}

	index := binary.BigEndian.Uint64(payload)
	if err := r.config.WaitApplied(ctx, index); err != nil {
		return nil, err
	}

	followerApplied := index - 1 // the follower asks for the entry after its applied index
	c, err := r.raft.IndexFor(ctx, followerApplied, r.raft.UnconfirmedIndex)
	if err != nil {
		return nil, err
	}
	return r.commitmentOf(c).encode(), nil
}

// commitmentOf returns the reply that tells a follower that entry c is committed. It adds this
// node's last applied entry, with which the follower can detect that its history has diverged.
func (r *Replica) commitmentOf(c consensus.Committed) commitment {
	return commitment{
		term:    c.Term,
		entry:   storage.Position{Index: c.Index, Term: c.EntryTerm},
		applied: r.state.Latest(),
	}
}

// commitment is the leader's statement that an entry is committed. It is the reply to
// MethodReadIndex and MethodCommitted.
type commitment struct {
	term  uint64           // the leader's term; 0 if the follower is not behind, or the entry's term is unknown
	entry storage.Position // the committed entry; its Term is 0 if term is 0
	// applied is the leader's last applied entry, with the hash of its history.
	applied storage.Point
}

// toCommitted returns the commitment in the form that package consensus takes. c.term must not be
// 0.
func (c commitment) toCommitted(leader string) consensus.Committed {
	return consensus.Committed{Leader: leader, Term: c.term, Index: c.entry.Index, EntryTerm: c.entry.Term}
}

// encode returns the commitment as six big-endian numbers of 8 bytes each.
func (c commitment) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, c.entry.Index)
	b = binary.BigEndian.AppendUint64(b, c.entry.Term)
	b = binary.BigEndian.AppendUint64(b, c.term)
	b = binary.BigEndian.AppendUint64(b, c.applied.Index)
	b = binary.BigEndian.AppendUint64(b, c.applied.Term)
	return binary.BigEndian.AppendUint64(b, c.applied.Sum)
}

// decodeCommitment is the inverse of encode.
func decodeCommitment(b []byte) (c commitment, err error) {
	if len(b) != 6*8 { // six numbers
		return c, protocol.ErrMalformed
	}
	number := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	return commitment{
		entry:   storage.Position{Index: number(0), Term: number(1)},
		term:    number(2),
		applied: storage.Point{Position: storage.Position{Index: number(3), Term: number(4)}, Sum: number(5)},
	}, nil
}
