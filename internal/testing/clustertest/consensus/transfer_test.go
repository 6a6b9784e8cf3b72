package consensus_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// During a leadership transfer, the leader waits for slow replies without busy-polling. If it
// polled, time in the synctest bubble would not advance.
func TestTransferLeadershipOnSlowNetwork(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		c.Net.SetLink(c.Addrs[0], c.Addrs[1], memnet.Link{Delay: time.Second})
		put := make(chan error, 1)
		go func() { put <- c.Nodes[0].DB().Put([]byte("k"), []byte("v"), nil) }()
		synctest.Wait()
		require.NoError(t, c.Nodes[0].TransferLeadership(c.Ctx, c.Addrs[1]))
		require.NoError(t, <-put)
		if leader := c.Nodes[0].Leader(); leader != c.Addrs[1] {
			t.Errorf("the leader is %s, want %s", leader, c.Addrs[1])
		}
	})
}

// A write that the leader accepted before a transfer may not be in its log yet. If it were appended
// after the request to campaign, the target would lose the election, and the cluster would have no
// leader for an election timeout.
func TestTransferLeadershipWithQueuedWrite(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, log := newWithSlowLog(t, 3)
		put := func(size int) {
			if err := c.Nodes[0].DB().WithContext(c.Ctx).Put([]byte("k"), payload.Incompressible(size), nil); err != nil {
				t.Error(err)
			}
		}

		sizes := []int{5 << 20, 1} // the first fills the log's write queue, so raft cannot append the second
		for _, size := range sizes {
			put(size) // opens the session for this size
		}

		log.Hold()
		var writers sync.WaitGroup
		defer writers.Wait()
		for _, size := range sizes {
			writers.Go(func() { put(size) })
			time.Sleep(100 * time.Millisecond)
		}

		c.Net.SetLinks(memnet.Link{Delay: 4 * time.Millisecond})
		time.AfterFunc(2*time.Millisecond, func() { log.Release(nil) })

		term := c.Nodes[0].Raft.CurrentTerm()
		require.NoError(t, c.Nodes[0].TransferLeadership(c.Ctx, c.Addrs[1]))
		if elections := c.Nodes[1].Raft.CurrentTerm() - term; elections != 1 {
			t.Errorf("the transfer took %d elections, want 1", elections)
		}
	})
}

// The leader accepts no writes during a leadership transfer. A transfer to a follower whose replies
// are lost always fails. The leader then accepts writes again, also after losing and regaining
// leadership.
func TestTransferLeadershipToSilentVoter(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		c.Ctx = context.Background() // the test takes minutes of simulated time
		n, silent := c.Nodes[0], c.Nodes[1]
		c.Net.Cut(silent.Address(), n.Address())
		db := n.DB().WithContext(context.Background())
		require.NoError(t, db.Put([]byte("k"), []byte("which it does not tell that it has"), nil))

		for range 3 {
			transferred, put := make(chan error, 1), make(chan error, 1)
			go func() { transferred <- transferOnce(context.Background(), n, silent.Address()) }()
			synctest.Wait()

			if n.Raft.Transferring() { // no transfer starts once the follower is considered down
				if err := n.Raft.Transfer(c.Ctx, c.Addrs[2]); !errors.Is(err, consensus.ErrTransferring) {
					t.Errorf("a second transfer: got %v, want ErrTransferring", err)
				}
				err := n.Raft.Reconfigure(c.Ctx, "", func([]raft.Server) (consensus.Change, error) {
					return consensus.Change{Kind: consensus.RemoveServer, Server: silent.Address()}, nil
				})
				if !errors.Is(err, consensus.ErrTransferring) {
					t.Errorf("a membership change during the transfer: got %v, want ErrTransferring", err)
				}
				go func() { put <- db.Put([]byte("k"), []byte("meanwhile"), nil) }()
				wantPending(t, "the write", put)
			} else {
				put <- nil
			}

			if err := <-transferred; !errors.Is(err, skiff.ErrPeerRefused) && !errors.Is(err, skiff.ErrUnreachable) {
				t.Errorf("leadership transfer: got %v, want ErrPeerRefused or ErrUnreachable", err)
			}
			require.NoError(t, <-put)
		}

		if !n.Raft.IsLeader() {
			t.Error("it does not lead any more")
		}

		c.Net.Heal()
		c.Elect(2)
		c.Elect(0)
		require.NoError(t, db.Put([]byte("k"), []byte("as before"), nil))
	})
}

// A transfer succeeds when another node is elected, even if that node's reply is lost.
func TestTransferLeadershipWithLostReply(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		n, next := c.Nodes[0], c.Nodes[1]
		c.Net.Cut(next.Address(), n.Address())
		begun := time.Now()
		require.NoError(t, n.Raft.Transfer(context.Background(), next.Address()))
		if took := time.Since(begun); took >= n.Options.HeartbeatTimeout {
			t.Errorf("the transfer took %v, want less than the heartbeat timeout of %v",
				took, n.Options.HeartbeatTimeout)
		}
		c.Net.Heal()
		clustertest.Until(t, "the next one leads", next.Raft.IsLeader)
	})
}

// A node can be stopped during a transfer to a node that does not reply.
func TestStopDuringLeadershipTransfer(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		n := c.Nodes[0]
		c.Net.Freeze(c.Addrs[1])
		transferred := make(chan error, 1)
		go func() { transferred <- n.TransferLeadership(context.Background(), c.Addrs[1]) }()
		wantPending(t, "the transfer", transferred)
		begun := time.Now()
		require.NoError(t, n.Stop(testhook.Crash()))
		if took := time.Since(begun); took > time.Second {
			t.Errorf("Stop took %v, want at most 1s", took)
		}
		<-transferred
		c.Net.Thaw(c.Addrs[1])
	})
}

// manyErrors is an error type that cannot be compared with ==.
type manyErrors []error

func (m manyErrors) Error() string { return fmt.Sprint([]error(m)) }

// A leadership transfer returns when its context is canceled. The context's cause may be any error,
// even of a type that is not comparable.
func TestLeadershipTransferIsCanceled(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		n := c.Nodes[0]
		c.Net.Freeze(c.Addrs[1])
		ctx, cancel := context.WithCancelCause(context.Background())
		transferred := make(chan error, 1)
		go func() { transferred <- n.Raft.Transfer(ctx, c.Addrs[1]) }()
		wantPending(t, "the transfer", transferred)
		cancel(manyErrors{skiff.ErrNotApplied})
		err := <-transferred
		if _, ok := errors.AsType[manyErrors](err); !ok || errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("got %v, want the context's cause, without ErrNotApplied", err)
		}
		c.Net.Thaw(c.Addrs[1])
	})
}

// transferOnce makes a single attempt to transfer leadership, whereas
// [skiff.Node.TransferLeadership] may retry.
func transferOnce(ctx context.Context, leader *clustertest.Node, to string) error {
	payload, err := membership.Change{Op: membership.OpTransfer, Address: to}.Encode()
	if err == nil {
		_, err = leader.Services.Node(ctx, protocol.MethodChange, payload)
	}
	return protocol.DecodeError(err)
}

// A retried change may find the configuration as it should be, although a deposed leader's entry has
// made it so. Only a leader that can still commit may report success.
func TestChangeWithoutEffectNeedsACommit(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		unchanged := func([]raft.Server) (consensus.Change, error) { return consensus.Change{}, nil }
		require.NoError(t, c.Nodes[0].Raft.Reconfigure(c.Ctx, "", unchanged))
		require.NoError(t, c.Nodes[0].TransferLeadership(c.Ctx, c.Addrs[1]))
		if err := c.Nodes[0].Raft.Reconfigure(c.Ctx, "", unchanged); !errors.Is(err, skiff.ErrNoLeader) {
			t.Errorf("at the former leader: got %v, want ErrNoLeader", err)
		}
	})
}

// A leader appends nothing after it has asked a voter to campaign, not even a barrier. The voter
// would lack that entry, and lose the election.
func TestNoEntryDuringTransfer(t *testing.T) {
	t.Parallel()
	for name, appendEntry := range map[string]func(*consensus.Raft, context.Context) error{
		"barrier": (*consensus.Raft).Barrier,
		"configuration change": func(r *consensus.Raft, ctx context.Context) error {
			return r.Reconfigure(ctx, "", func([]raft.Server) (consensus.Change, error) { return consensus.Change{}, nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Inspect(t, 3, nil)
				for _, n := range c.Nodes {
					require.NoError(t, n.WaitReady(c.Ctx))
				}
				require.NoError(t, c.Nodes[0].TransferLeadership(c.Ctx, c.Addrs[0]))
				c.Net.SetLinks(memnet.Link{Delay: 5 * time.Millisecond})
				time.Sleep(time.Second) // the followers catch up
				leader := c.Nodes[0].Raft
				term := leader.CurrentTerm()

				transferred := make(chan error, 1)
				go func() { transferred <- leader.Transfer(c.Ctx, c.Addrs[1]) }()
				synctest.Wait() // the request to campaign is in flight
				err := appendEntry(leader, c.Ctx)

				if !errors.Is(err, consensus.ErrTransferring) {
					t.Errorf("got %v, want ErrTransferring", err)
				}
				require.NoError(t, <-transferred)
				c.Put(1, "afterwards")
				if got := leader.Leader(); got != c.Addrs[1] || leader.CurrentTerm() != term+1 {
					t.Errorf("%s leads in term %d, want %s in term %d", got, leader.CurrentTerm(), c.Addrs[1], term+1)
				}
			})
		})
	}
}
