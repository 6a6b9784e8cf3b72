package consensus_test

import (
	"bytes"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The tests in this file and in upstreamhangs_test.go use only hashicorp/raft. Each test is a
// minimal reproduction, suitable for an upstream report, of a behavior that Skiff works around. A
// test passes as long as the library has that behavior. docs/internals/upstream.md explains them.
// The file argument of fixed names the file with the workaround.

func fixed(t *testing.T, file string) {
	t.Helper()
	t.Errorf("fixed upstream: the workaround in %s may go, see docs/internals/upstream.md", file)
}

// When a test reports that a workaround can be removed, the reader must be able to find that
// workaround.
func TestWorkaroundsAreDocumented(t *testing.T) {
	var source []byte
	for _, file := range []string{"upstream_test.go", "upstreamhangs_test.go"} {
		part, err := os.ReadFile(file)
		require.NoError(t, err)
		source = append(source, part...)
	}
	named := regexp.MustCompile(`(?:fixed|dies)\(t, "([^ "]+)(?: \((?:\w+\.)?(\w+)\))?"`).FindAllSubmatch(source, -1)
	if len(named) < 10 {
		t.Fatalf("only %d workarounds are named, want at least 10", len(named))
	}
	for _, w := range named {
		file, name := string(w[1]), w[2]
		if strings.Contains(file, "/") { // the file is in another package
			file = golden.Path(file)
		}
		if code, err := os.ReadFile(file); err != nil || !bytes.Contains(code, name) {
			t.Errorf("%s has no %s: %v", file, name, err)
		}
	}
}

// A node has voted for b in term 2, and crashes between the two writes of its vote for c in term 3.
// It then grants b a vote in term 3, although b's log is behind its own.
func TestUpstreamTornVoteSkipsTheLogCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := inMemory()
		r := startPlain(t, s, newPeers(silent))
		require.NoError(t, s.stable.Set([]byte("LastVoteCand"), []byte("b")))
		require.NoError(t, s.stable.SetUint64([]byte("LastVoteTerm"), 3)) // the first of the two writes
		withEmptyLog := &raft.RequestVoteRequest{RPCHeader: from("b"), Term: 3}
		if !ask[raft.RequestVoteResponse](t, r.peers, withEmptyLog, nil).Granted {
			fixed(t, "votestore.go")
		}
	})
}

// A leader of term 2 receives a heartbeat of term 3 while its main goroutine waits for work. The
// next write goes into its log as an entry of term 3, which belongs to another leader.
func TestUpstreamDeposedLeaderWritesInTheNextTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startPlain(t, inMemory(), newPeers(agree))
		r.leads()
		next := r.CurrentTerm() + 1
		r.peers.appendEntries(t, &raft.AppendEntriesRequest{RPCHeader: from("b"), Term: next})
		r.Apply([]byte("x"), 0)
		synctest.Wait()
		var last raft.Log
		require.NoError(t, r.log.GetLog(r.LastIndex(), &last))
		if last.Term != next || string(last.Data) != "x" {
			fixed(t, "receive.go (SetHeartbeatHandler)")
		}
	})
}

// While a candidate asks for votes in term 3, a late heartbeat of term 2 takes its term back to 2.
func TestUpstreamTermGoesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		preVotes, votes := make(chan struct{}), make(chan uint64, 2)
		r := startPlain(t, inMemory(), newPeers(func(_ raft.ServerID, request any) any {
			switch request := request.(type) {
			case *raft.RequestPreVoteRequest:
				<-preVotes
				return agree("", request)
			case *raft.RequestVoteRequest:
				votes <- request.Term
			}
			return nil
		}))

		// The heartbeat blocks where raft notifies observers that the node is a follower again.
		var armed atomic.Bool
		goOn := make(chan struct{})
		r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
			if o.Data == raft.Follower && armed.CompareAndSwap(true, false) {
				<-goOn
			}
			return false
		}))

		r.peers.appendEntries(t, &raft.AppendEntriesRequest{RPCHeader: from("b"), Term: 2})
		for r.State() != raft.Candidate {
			time.Sleep(time.Millisecond)
		}

		armed.Store(true)
		heartbeat := make(chan struct{})
		go func() {
			defer close(heartbeat)
			r.peers.appendEntries(t, &raft.AppendEntriesRequest{RPCHeader: from("b"), Term: 2})
		}()
		synctest.Wait()

		close(preVotes)
		asked := <-votes
		close(goOn)
		<-heartbeat

		if now := r.CurrentTerm(); now >= asked {
			fixed(t, "internal/storage/raftlog/stable.go")
		}
	})
}

// A leader reads the entries for a request from its log one by one. During the reads it is deposed,
// and its successor overwrites the entries. Still as the leader of its old term, it sends a log
// that no node ever had.
func TestUpstreamDeposedLeaderSendsAMixedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reachable atomic.Bool
		sent := make(chan *raft.AppendEntriesRequest, 1)
		peers := newPeers(func(to raft.ServerID, request any) any {
			if a, ok := request.(*raft.AppendEntriesRequest); ok && to == "b" && !isHeartbeat(a) {
				if !reachable.Load() {
					return nil
				}
				select {
				case sent <- a:
				default:
				}
			}
			return agree(to, request)
		})
		s := inMemory()
		log := &hookedLog{LogStore: s.log}
		s.log = log
		r := startPlain(t, s, peers)
		r.leads()
		require.NoError(t, r.Apply([]byte("x"), 0).Error())
		require.NoError(t, r.Apply([]byte("y"), 0).Error())
		x := r.LastIndex() - 1
		term := r.CurrentTerm()
		time.Sleep(time.Minute) // until raft tries to send both entries to b in one request

		replace := func(index uint64) {
			if index == x && reachable.CompareAndSwap(false, true) { // c is in sync, so this read is for b
				peers.appendEntries(t, &raft.AppendEntriesRequest{
					RPCHeader:    from("c"),
					Term:         term + 1,
					PrevLogEntry: x - 1,
					PrevLogTerm:  term,
					Entries:      entries(term+1, x, "other", "entries"),
				})
			}
		}
		log.afterGet.Store(&replace)
		select {
		case a := <-sent:
			if last := a.Entries[len(a.Entries)-1]; a.Term != term || last.Term != term+1 {
				fixed(t, "member.go (MayLead)")
			}
		case <-time.After(time.Minute):
			fixed(t, "member.go (MayLead)")
		}
	})
}

// The leader of term 2 has compared its log with a follower's up to entry 2, and sends commit index
// 4. The follower commits and applies its own entries of term 1 up to there.
func TestUpstreamFollowerCommitsWhatWasNotCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startPlain(t, inMemory(), newPeers(silent))
		r.peers.appendEntries(t, &raft.AppendEntriesRequest{
			RPCHeader:    from("b"),
			Term:         1,
			PrevLogEntry: 1,
			PrevLogTerm:  1,
			Entries:      entries(1, 2, "agreed", "stale", "stale too"),
		})
		r.peers.appendEntries(t, &raft.AppendEntriesRequest{
			RPCHeader:         from("c"),
			Term:              2,
			PrevLogEntry:      2,
			PrevLogTerm:       1,
			LeaderCommitIndex: 4,
		})
		synctest.Wait()
		if r.CommitIndex() != 4 || !slices.Contains(r.fsm.all(), "stale") {
			fixed(t, "receive.go (refused)")
		}
	})
}

// A follower truncates an entry that it has applied, because the leader has a different entry at
// that index, and keeps running. Its state retains an entry that the cluster never committed.
func TestUpstreamFollowerReplacesWhatItHasApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startPlain(t, inMemory(), newPeers(silent))

		// The leaders of two terms each send their own entry 2, as committed. The follower accepts both.
		for _, leader := range []struct {
			term  uint64
			entry string
		}{
			{term: 1, entry: "applied"},
			{term: 2, entry: "agreed"},
		} {
			reply := r.peers.appendEntries(t, &raft.AppendEntriesRequest{
				RPCHeader:         from("b"),
				Term:              leader.term,
				PrevLogEntry:      1,
				PrevLogTerm:       1,
				Entries:           entries(leader.term, 2, leader.entry),
				LeaderCommitIndex: 2,
			})
			if !reply.Success {
				fixed(t, "internal/storage/raftlog/guard.go (guardedLog.DeleteRange)")
			}
		}

		// The state machine keeps the replaced entry, and never gets the second one.
		synctest.Wait()
		if !slices.Equal(r.fsm.all(), []string{"applied"}) {
			fixed(t, "internal/storage/raftlog/guard.go (guardedLog.DeleteRange)")
		}
	})
}
