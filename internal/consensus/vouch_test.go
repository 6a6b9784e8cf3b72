package consensus

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// followerState is the part of a Member that Follows uses.
type followerState struct {
	Member
	term    uint64
	refusal error
}

func (m *followerState) Term() uint64     { return m.term }
func (m *followerState) Permit(any) error { return m.refusal }

func TestFollowerStopsVouching(t *testing.T) {
	refused := errors.New("refused")
	for name, change := range map[string]func(*Transport, *followerState){
		"voted in a later term":     func(_ *Transport, m *followerState) { m.term++ },
		"suspended or not admitted": func(_ *Transport, m *followerState) { m.refusal = refused },
		"silent leader":             func(*Transport, *followerState) { time.Sleep(time.Second) },
		"incomplete leader": func(tr *Transport, m *followerState) {
			tr.completeness.leader, tr.completeness.term, tr.completeness.err = "leader", m.term, refused
		},
		"another leader": func(tr *Transport, m *followerState) {
			m.term++
			_ = tr.stickiness.recordLeader("another", m.term, true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &followerState{term: 3}
				tr := NewTransport(TransportConfig{Member: m, HeartbeatTimeout: time.Second})
				require.NoError(t, tr.stickiness.recordLeader("leader", 3, true))
				before := tr.Follows("leader")
				change(tr, m)
				if after := tr.Follows("leader"); before != 3 || after != 0 {
					t.Errorf("%s: it vouches for term %d and then %d, want 3 and 0", name, before, after)
				}
			})
		})
	}
}

// hookedState runs a function when the leader determines its read index.
type hookedState struct {
	StateMachine
	hook func()
}

func (s hookedState) Applied() uint64 { s.hook(); return s.StateMachine.Applied() }

func TestLeaderRefusesVouch(t *testing.T) {
	// Each case returns the term of the vouch.
	for name, prepare := range map[string]func(r *Raft, term uint64) uint64{
		"earlier term": func(_ *Raft, term uint64) uint64 { return term - 1 },
		"later term":   func(_ *Raft, term uint64) uint64 { return term + 1 },
		"not ready":    func(r *Raft, term uint64) uint64 { r.readyTerm.Store(term - 1); return term },
		"a voter is being added": func(r *Raft, term uint64) uint64 {
			r.raft.Load().AddVoter("c", "c", 0, 0) // never commits
			synctest.Wait()
			return term
		},
		"suspended meanwhile": func(r *Raft, term uint64) uint64 {
			r.stores.State = hookedState{r.stores.State, func() { r.config.Node.(*testNode).suspended.Store(true) }}
			return term
		},
		"steps aside meanwhile": func(r *Raft, term uint64) uint64 {
			r.stores.State = hookedState{r.stores.State, func() { r.steppedAsideIn.Store(term) }}
			return term
		},
		"deposed meanwhile": func(r *Raft, term uint64) uint64 {
			r.stores.State = hookedState{r.stores.State, func() { depose(r) }}
			return term
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, _ := startAlone(t)
				_, before := r.VouchedIndex("b", r.CurrentTerm())
				if _, after := r.VouchedIndex("b", prepare(r, r.CurrentTerm())); !before || after {
					t.Errorf("%s: the vouch is accepted: %v and then %v, want true and false", name, before, after)
				}
			})
		})
	}
}

// The last check of the term is not enough. The leader could win the follower's term after it has
// read its commit index, which then lacks the commits of the terms in between.
func TestLeaderChecksTermBeforeIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := startAlone(t)
		r.stores.State = hookedState{r.stores.State, func() { t.Error("the leader read an index for another term, want a refusal first") }}
		r.VouchedIndex("b", r.CurrentTerm()+1)
	})
}

// Like the other ways to a read index, a lease read checks the term after the majority. A deposed
// leader is a majority by itself if its successor has made it the only voter.
func TestLeaseReadChecksTermLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := startAlone(t)
		r.stores.State = hookedState{r.stores.State, func() { depose(r) }}
		if _, leased, _ := r.leaseIndex(); leased {
			t.Error("a leader that was deposed during the call has its lease, want none")
		}
	})
}

// depose gives a member a heartbeat of the next term.
func depose(r *Raft) {
	reply := make(chan raft.RPCResponse, 1)
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: r.Transport.header(), Term: r.CurrentTerm() + 1}
	r.Transport.toRaft(raft.RPC{RespChan: reply, Command: heartbeat})
	<-reply
}
