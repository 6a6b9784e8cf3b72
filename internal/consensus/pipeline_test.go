package consensus

import (
	"context"
	"errors"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// If a follower rejects entries, for example because its disk is full, raft reads no more replies.
// Requests that raft still sends must not block forever.
func TestRefusalEndsPipeline(t *testing.T) {
	for _, answer := range []struct {
		name  string
		reply raft.AppendEntriesResponse
	}{
		{"refused", raft.AppendEntriesResponse{Term: 1}},
		{"a newer term", raft.AppendEntriesResponse{Term: 2, Success: true}},
	} {
		t.Run(answer.name, func(t *testing.T) {
			leader, follower := tcpTransport(t), tcpTransport(t)
			var running sync.WaitGroup
			defer running.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			running.Go(func() {
				for {
					select {
					case rpc := <-follower.Consumer():
						reply := answer.reply
						rpc.Respond(&reply, nil)
					case <-ctx.Done():
						return
					}
				}
			})
			inner, err := leader.AppendEntriesPipeline("follower", follower.LocalAddr())
			require.NoError(t, err)
			p := newLeaderPipeline(inner, leaderChecks{mayLead: func(uint64) error { return nil }}, func() time.Duration { return 0 })
			running.Go(p.relay)
			defer p.Close()

			sent := make(chan error, 1)
			running.Go(func() {
				for {
					if _, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 1}, new(raft.AppendEntriesResponse)); err != nil {
						sent <- err
						return
					}
				}
			})
			<-p.Consumer() // raft reads only this reply
			select {
			case err := <-sent:
				t.Logf("the next one is told: %v", err)
			case <-testTime():
				t.Error("the sender blocks forever")
			}
		})
	}
}

// answeredPipeline is a pipeline that delivers a single reply.
type answeredPipeline struct {
	raft.AppendPipeline
	answers chan raft.AppendFuture
	closed  chan struct{}
	once    sync.Once
}

func (p *answeredPipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

func (p *answeredPipeline) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

type appendAnswer struct {
	raft.AppendFuture
	request  *raft.AppendEntriesRequest
	response *raft.AppendEntriesResponse
}

func (appendAnswer) Start() time.Time                        { return time.Now() }
func (a appendAnswer) Request() *raft.AppendEntriesRequest   { return a.request }
func (a appendAnswer) Response() *raft.AppendEntriesResponse { return a.response }

// The reply to a request with entries is relayed only when this node has the entries on its own
// disk. If it never will, the pipeline closes. A closed pipeline does not wait.
func TestReplyWaitsForDisk(t *testing.T) {
	stored, closed := errors.New("stored"), errors.New("closed")
	for _, test := range []struct {
		name    string
		outcome error // the result of awaitStored
		comes   bool
	}{
		{"the disk has it", nil, true},
		{"the disk has failed", stored, false},
		{"the pipeline is closed", closed, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				inner := &answeredPipeline{answers: make(chan raft.AppendFuture, 1), closed: make(chan struct{})}
				inner.answers <- appendAnswer{
					request:  &raft.AppendEntriesRequest{Term: 1, Entries: []*raft.Log{{Index: 7}, {Index: 8}}},
					response: &raft.AppendEntriesResponse{Term: 1, Success: true},
				}
				disk := make(chan error)
				recorded := func(*raft.AppendEntriesRequest) bool { return true }
				p := newLeaderPipeline(inner, leaderChecks{
					recordMatch: recorded,
					awaitStored: func(ended <-chan struct{}, index uint64) error {
						if index != 8 {
							t.Errorf("it waits for entry %d, want 8, the request's last entry", index)
						}
						select {
						case err := <-disk:
							return err
						case <-ended:
							return closed
						}
					},
				}, nil)
				ended := make(chan struct{})
				go func() { defer close(ended); p.relay() }()
				synctest.Wait()
				select {
				case <-p.Consumer():
					t.Error("it is not held back")
				default:
				}
				if test.outcome == closed {
					_ = p.Close()
				} else {
					disk <- test.outcome
				}
				synctest.Wait()
				select {
				case <-p.Consumer():
					if !test.comes {
						t.Error("it is handed on")
					}
					_ = p.Close()
				default:
					if test.comes {
						t.Error("it is not handed on")
					}
				}
				<-ended
				<-inner.closed
			})
		})
	}
}

// testTime returns a generous timeout for a quick operation.
func testTime() <-chan time.Time { return time.After(20 * time.Second) }

func tcpTransport(t *testing.T) *raft.NetworkTransport {
	t.Helper()
	tr, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, 10*time.Second, io.Discard)
	require.NoError(t, err)
	t.Cleanup(func() { _ = tr.Close() })
	return tr
}

// An idle leader sends only requests with new content, plus one keep-alive per interval.
func TestEmptyAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const idle = time.Second
		l := &latestAppend{keepalive: func() time.Duration { return idle }}
		entry := []*raft.Log{{Index: 8}}
		for i, step := range []struct {
			request raft.AppendEntriesRequest
			after   time.Duration
			nothing bool
		}{
			{raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 7, LeaderCommitIndex: 7}, 0, false}, // the first
			{raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 7, LeaderCommitIndex: 7}, 0, true},
			{raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 7, LeaderCommitIndex: 7, Entries: entry}, 0, false},
			{raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 8, LeaderCommitIndex: 7}, 0, true},
			{raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 8, LeaderCommitIndex: 8}, 0, false}, // it is committed
			{raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 8, LeaderCommitIndex: 8}, idle - 1, true},
			{raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 8, LeaderCommitIndex: 8}, 1, false}, // a keep-alive
			{raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 8, LeaderCommitIndex: 8}, 0, true},
			{raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 8, LeaderCommitIndex: 8}, 0, false},
		} {
			time.Sleep(step.after)
			if got := l.isRedundant(&step.request); got != step.nothing {
				t.Errorf("step %d: isRedundant = %v, want %v", i, got, step.nothing)
			}
		}
	})
}
