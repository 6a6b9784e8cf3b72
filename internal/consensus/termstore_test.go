package consensus

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// pausingLog pauses the next goroutine that stores a number, after the log's own check of the term
// and before raft sets the term in memory.
type pausingLog struct {
	*raftlog.Log
	raft.StableStore
	pauseNext atomic.Bool
}

func (l *pausingLog) StartRaft(start func(raft.LogStore, raft.StableStore) error) error {
	return l.Log.StartRaft(func(entries raft.LogStore, stable raft.StableStore) error {
		l.StableStore = stable
		return start(entries, l)
	})
}

func (l *pausingLog) SetUint64(key []byte, value uint64) error {
	err := l.StableStore.SetUint64(key, value)
	if l.pauseNext.Swap(false) {
		time.Sleep(5 * time.Millisecond)
	}
	return err
}

func heartbeatFrom(leader string, term uint64) *raft.AppendEntriesRequest {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader), Addr: []byte(leader)}
	return &raft.AppendEntriesRequest{RPCHeader: header, Term: term}
}

// A candidate gets a heartbeat from the old leader, b, and then an entry from the new one, c. Once it
// has acknowledged that entry, b must not be able to replace it.
func TestTermInMemoryNeverFalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &pausingLog{Log: inMemoryLog(t, raft.NewInmemStore())}
		r, _ := startMember(t, log, "a", "b", "c", "d", "e")
		accepts := func(leader string, term, index, previousTerm uint64) bool {
			request := heartbeatFrom(leader, term)
			request.PrevLogEntry, request.PrevLogTerm = index-1, previousTerm
			request.Entries = []*raft.Log{{Index: index, Term: term, Type: raft.LogNoop}}
			reply := make(chan raft.RPCResponse, 1)
			r.Transport.Receive(raft.RPC{Command: request, RespChan: reply})
			answer, _ := (<-reply).Response.(*raft.AppendEntriesResponse)
			return answer != nil && answer.Success
		}

		if !accepts("b", 2, 2, 1) {
			t.Fatal("the first leader is refused, want it accepted")
		}
		for r.State() != raft.Candidate {
			time.Sleep(time.Second)
		}

		log.pauseNext.Store(true)
		go (*r.Transport.handleHeartbeat.Load())(raft.RPC{Command: heartbeatFrom("b", 2), RespChan: make(chan raft.RPCResponse, 1)})
		synctest.Wait()

		if !accepts("c", 3, 3, 2) {
			t.Fatal("the second leader is refused, want it accepted")
		}

		time.Sleep(10 * time.Millisecond) // the pause is over
		if term := r.CurrentTerm(); term != 3 {
			t.Errorf("the term has fallen to %d, want 3", term)
		}
		if accepts("b", 2, 3, 2) {
			t.Error("the leader of term 2 has replaced an acknowledged entry of term 3")
		}
	})
}
