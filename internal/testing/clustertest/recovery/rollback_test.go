package recovery_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// copyDir replaces the directory to with a copy of the directory from.
func copyDir(t *testing.T, to, from string) {
	t.Helper()
	require.NoError(t, os.RemoveAll(to))
	require.NoError(t, os.CopyFS(to, os.DirFS(from)))
}

// A majority continues without entries that node 0 has applied, because one member was rolled back
// and the other was down. Node 0 stops with ErrDiverged when the new leader tries to replace those
// entries.
func TestAppliedEntriesAreNeverDropped(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, how := range []string{"entries", "snapshot transfer", "a term counted twice"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(o *skiff.Options) {
					if how == "snapshot transfer" {
						o.TrailingLogs = 1
					}
				})
				c.Put(0, "before")
				c.Stop(2)
				c.Stop(1)

				older := filepath.Join(t.TempDir(), "copy")
				copyDir(t, older, c.DirOf(1))
				c.Start(1)
				c.Put(0, "lost")
				require.NoError(t, c.Node(1).ReadConsensus(clustertest.Context(t)))

				if how == "a term counted twice" {
					c.Stop(0) // node 1 leads in the next term, and then in the same term again
				} else {
					c.StopAbruptly(0)
				}
				c.StopAbruptly(1)
				copyDir(t, c.DirOf(1), older)
				c.Start(1)
				c.Start(2)
				for i := range 5 {
					c.Put(1, fmt.Sprint("after", i))
				}
				if how == "snapshot transfer" {
					for i := 1; i < 3; i++ {
						require.NoError(t, c.Node(i).Snapshot(clustertest.Context(t)))
					}
				}

				c.Start(0)
				if err := c.WantStopped(0); !errors.Is(err, skiff.ErrDiverged) || !errors.Is(err, skiff.ErrFailed) {
					t.Errorf("node 0 has stopped with %v, want ErrDiverged and ErrFailed", err)
				}
				c.WantEverywhereBut(0, "after0")

				c.Stop(0)
				c.Start(0)
				if err := c.WantStopped(0); !errors.Is(err, skiff.ErrDiverged) {
					t.Errorf("after a restart, node 0 has stopped with %v, want ErrDiverged", err)
				}

				// Follow the advice in the error.
				c.Stop(0)
				require.NoError(t, os.RemoveAll(c.DirOf(0)))
				c.Start(0)
				c.WaitReady()
				c.WantSameState()
			})
		})
	}
}

// One term has had two leaders, because a rolled-back member forgot the first leader. They stored
// different entries at the same index. A node with the first leader's entry detects that even
// without reads or writes, and even if the logs differ in length.
func TestIdleNodeDetectsDivergence(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, writes := range []struct{ lost, after int }{{1, 1}, {1, 2}, {2, 1}, {3, 3}} {
		t.Run(fmt.Sprintf("%d lost and %d after", writes.lost, writes.after), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, nil)
				c.Put(0, "before")
				c.Stop(2)
				c.Stop(1)

				older := filepath.Join(t.TempDir(), "copy")
				copyDir(t, older, c.DirOf(1))
				c.Start(1)
				for range writes.lost {
					c.Put(0, "lost")
				}
				c.TransferBetween(0, 1, 2)

				c.Stop(0)
				c.Stop(1)
				copyDir(t, c.DirOf(1), older)
				c.Start(1)
				c.Start(2)
				for range writes.after {
					c.Put(1, "after")
				}
				c.TransferBetween(1, 2, 6) // so that nodes 1 and 2 have the highest term

				c.Start(0)
				if err := c.WantStopped(0); !errors.Is(err, skiff.ErrDiverged) {
					t.Errorf("node 0 has stopped with %v, want ErrDiverged", err)
				}
			})
		})
	}
}

// A member restarts with a rolled-back directory, and another member detects that. The node does
// not vote, because it could elect a leader that lacks the entries it has forgotten. It waits until
// it is readmitted.
func TestRollbackIsDetected(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, how := range []string{"copied while down", "copied while it ran"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(o *skiff.Options) { o.LogStore = skiff.LogStoreBolt })
				older := filepath.Join(t.TempDir(), "copy")
				time.Sleep(20 * time.Second) // all nodes have stored the positions of the others
				leader := c.WaitLeader()
				back, away := (leader+1)%3, (leader+2)%3

				c.WantEverywhere("before", c.Put(leader, "before"))
				if how == "copied while down" {
					c.Stop(back)
					copyDir(t, older, c.DirOf(back))
					c.Start(back)
					c.WaitReady()
					synctest.Wait() // until the handshake that reports this start has reached the third node
				} else {
					copyDir(t, older, c.DirOf(back))
				}

				c.Stop(away)
				for i := range 3 {
					c.Put(leader, fmt.Sprint("kept", i))
				}
				if how == "copied while down" {
					c.Stop(leader) // the third node's record is enough
				}

				c.StopAbruptly(back)
				copyDir(t, c.DirOf(back), older)
				var events *skiff.Subscription
				if n := c.Node(leader); n != nil {
					events = n.Subscribe(10, skiff.KindReadmitted)
				}
				c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = nil } // Peers matter only at the first start
				c.Start(back)
				c.Start(away)
				if how == "copied while down" {
					c.WantNoLeaderAmong(back, away)
					c.Start(leader)
				}

				c.WaitReady()
				if events != nil {
					clustertest.NextOf[skiff.Readmitted](t, events)
				}
				for i := range 3 {
					c.WantEverywhereBut(-1, fmt.Sprint("kept", i))
				}
				c.WantSameState()

				// The rolled-back node can vote again.
				c.StopAbruptly(leader)
				c.WaitReady()
				c.Put(back, "after")
			})
		})
	}
}

// If a majority is rolled back, no node can readmit them. They report how to recover.
func TestMajorityIsRolledBack(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.LogStore = skiff.LogStoreBolt })
		older := t.TempDir()
		for i := range 3 {
			c.Stop(i)
		}
		copyDir(t, filepath.Join(older, "1"), c.DirOf(1))
		copyDir(t, filepath.Join(older, "2"), c.DirOf(2))

		for i := range 3 {
			c.Start(i)
		}
		value := c.Put(0, "k")
		c.WantEverywhere("k", value)

		for i := range 3 {
			c.Stop(i)
		}
		copyDir(t, c.DirOf(1), filepath.Join(older, "1"))
		copyDir(t, c.DirOf(2), filepath.Join(older, "2"))
		for i := range 3 {
			c.Start(i)
		}

		c.WantNoLeaderAmong(0, 1, 2)
		for i := 1; i < 3; i++ {
			err := c.Node(i).WaitReady(clustertest.Context(t))
			if !errors.Is(err, skiff.ErrRolledBack) || !strings.Contains(err.Error(), "skiff recover") {
				t.Errorf("node %d: got %v, want ErrRolledBack with 'skiff recover'", i, err)
			}
		}

		for i := range 3 {
			c.Stop(i)
		}
		c.Recover(0)
		c.Start(0)
		c.WaitReady()
		c.WantEverywhere("k", value)
	})
}

// A removed member restarts with a rolled-back directory. It is not readmitted. It learns of its
// removal just as without the rollback, and can join again.
func TestRollbackOfRemovedMember(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.LogStore = skiff.LogStoreBolt })
		gone := c.Follower()
		through := (gone + 1) % 3
		time.Sleep(20 * time.Second) // all nodes have stored the positions of the others

		c.Stop(gone)
		older := filepath.Join(t.TempDir(), "copy")
		copyDir(t, older, c.DirOf(gone))
		c.Start(gone)
		c.WaitReady()
		value := c.Put(through, "k")

		c.Stop(gone)
		c.Leave(through, gone)
		copyDir(t, c.DirOf(gone), older)
		c.Start(gone)
		c.WantRemoved(gone)

		c.Stop(gone)
		c.Joiners[gone] = func(o *skiff.Options) { o.Join = []string{c.Addrs[through]} }
		c.Start(gone)
		c.Join(through, gone) // waits until the node is a voter
		c.WaitReady()
		c.WantMembers([]int{0, 1, 2}, nil)
		c.WantEverywhere("k", value)
		c.WantSameState()
	})
}

// A member whose options have neither Peers nor Join restarts with a rolled-back directory. It
// finds its peers through the membership stored in that directory.
func TestRollbackWithoutPeers(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.LogStore = skiff.LogStoreBolt })
		back := c.Add(clustertest.Standby)
		c.Join(0, back)
		c.WantMembers([]int{0, 1, 2, back}, nil)
		time.Sleep(20 * time.Second) // all nodes have stored the positions of the others

		older := filepath.Join(t.TempDir(), "copy")
		c.Stop(back)
		copyDir(t, older, c.DirOf(back))
		c.Start(back)
		c.WaitReady()
		c.WantEverywhere("k", c.Put(0, "k"))

		c.StopAbruptly(back)
		copyDir(t, c.DirOf(back), older)
		events := c.Node(0).Subscribe(10, skiff.KindReadmitted)
		c.Start(back)

		c.WaitReady()
		clustertest.NextOf[skiff.Readmitted](t, events)
		c.WantSameState()
	})
}

// A rolled-back member is detected, and moves to another address before it is readmitted. Until the
// move it is still a member under its old address.
func TestRolledBackMemberMoves(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.LogStore = skiff.LogStoreBolt })
		time.Sleep(20 * time.Second) // all nodes have stored the positions of the others
		leader := c.WaitLeader()
		back, away := (leader+1)%3, (leader+2)%3

		older := filepath.Join(t.TempDir(), "copy")
		copyDir(t, older, c.DirOf(back))
		c.WantEverywhere("k", c.Put(leader, "k"))
		c.Stop(away)
		value := c.Put(leader, "k")

		c.StopAbruptly(back)
		copyDir(t, c.DirOf(back), older)
		c.Start(back)
		c.WantNoLeaderAmong(back)
		c.Stop(back)

		before := c.Addrs[back]
		c.Addrs[back] = "/ip4/10.0.1.1/tcp/9490"
		c.Joiners[back] = func(o *skiff.Options) {
			o.LogStore, o.Peers, o.MovedFrom = skiff.LogStoreBolt, []string{c.Addrs[leader], c.Addrs[away]}, before
		}
		c.Start(away)
		c.Start(back)
		c.WaitReady()
		time.Sleep(20 * time.Second) // until the new address has replaced the old as a voter

		c.WantMembers([]int{0, 1, 2}, nil)
		c.WantEverywhere("k", value)
	})
}

// A member was down while a peer was removed and rejoined with an empty directory. After its
// restart the member has an outdated record of that peer, until it receives the new membership. The
// cluster must still converge.
func TestReturningMemberWithOutdatedPeerRecord(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 4, nil)
		time.Sleep(12 * time.Second) // all nodes have stored the positions of the others
		through := c.WaitLeader()
		gone, down := (through+1)%4, (through+2)%4

		c.Leave(through, gone)
		require.NoError(t, c.Node(down).ReadConsensus(clustertest.Context(t)))
		c.StopAbruptly(down)

		c.Stop(gone)
		c.Wipe(gone)
		c.Joiners[gone] = func(o *skiff.Options) { o.Join = []string{c.Addrs[through]} }
		c.Start(gone)
		c.WaitReady()

		c.Start(down)
		c.WaitReady()
		c.Join(through, gone) // the node has joined by itself; this waits for its promotion
		c.WantMembers([]int{0, 1, 2, 3}, nil)
	})
}

// A cluster's first member is rolled back to a time when it was the only member, and its options
// name no peers. It must not make itself the leader, as a sole member normally does at once.
func TestRollbackToSingleMember(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.LogStore = skiff.LogStoreBolt })
		c.Stop(0)
		older := filepath.Join(t.TempDir(), "copy")
		copyDir(t, older, c.DirOf(0))

		c.Start(0)
		for range 2 {
			c.Join(0, c.Add(clustertest.Standby))
		}
		value := c.Put(0, "k")

		for i := range 3 {
			c.Stop(i)
		}
		time.Sleep(time.Hour)
		copyDir(t, c.DirOf(0), older)
		c.Start(1)
		c.Start(2)
		time.Sleep(time.Minute) // nodes 1 and 2 elect a leader, and their dials to node 0 back off

		c.Start(0)
		c.WaitReady()
		c.WantEverywhere("k", value)
		c.WantSameState()

		if leader := c.WaitLeader(); leader == 0 {
			t.Error("the rolled-back node is the leader")
		}
	})
}
