package consensus_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// awaitWarning returns the next warning that contains text.
func awaitWarning(t *testing.T, s *skiff.Subscription, text string) error {
	t.Helper()
	for {
		if w := clustertest.NextOf[skiff.Warning](t, s); strings.Contains(w.Err.Error(), text) {
			return w.Err
		}
	}
}

// putLarge attempts a write that exceeds an MTU of 1,000 bytes, and expects ErrUnknownOutcome.
func putLarge(t *testing.T, db *skiff.DB) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := db.WithContext(ctx).Put([]byte("large"), make([]byte, 2000), nil); !errors.Is(err, skiff.ErrUnknownOutcome) {
		t.Fatalf("the large put: got %v, want ErrUnknownOutcome", err)
	}
}

// A leader with a small MTU gives up leadership. Its heartbeats get through while its entries do
// not, so no follower would start an election.
func TestLeaderWithSmallMTUStepsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		old := c.WaitLeader()
		clustertest.MustPut(t, c.DB(old), "small", "v")
		warnings := c.Node(old).Subscribe(100, skiff.KindWarning)

		c.SetMTU(old, 1000)
		begun := time.Now()
		putLarge(t, c.DB(old))
		awaitWarning(t, warnings, "MTU")
		if took := time.Since(begun); took < 10*time.Second || took > 13*time.Second {
			t.Errorf("the warning came after %v, want 10s to 13s", took)
		}

		clustertest.MustPut(t, c.DB((old+1)%3), "large", strings.Repeat("v", 2000))
		if c.Leader() == old {
			t.Error("the node is still the leader")
		}

		c.Heal()
		c.Settle(old)
		c.WantSame()
	})
}

// The heartbeats for linearizable reads are acknowledged like chunks of entries, but must not count
// as replication progress.
func TestLeaderWithSmallMTUStepsDownDespiteReads(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, pause := range []time.Duration{50 * time.Millisecond, time.Millisecond} { // with and without probe connections
		synctest.Test(t, func(t *testing.T) {
			c := skifftest.New(t, 3)
			old := c.WaitLeader()
			clustertest.MustPut(t, c.DB(old), "small", "v")
			c.SetLinks(skifftest.Link{Delay: 2 * time.Millisecond})
			c.SetMTU(old, 1000)
			putLarge(t, c.DB(old))
			for begun := time.Now(); c.Leader() == old; time.Sleep(pause) {
				if time.Since(begun) > 15*time.Second {
					t.Fatalf("with a read every %v, the node still leads after 15s, want it to step down", pause)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				_, _ = c.DB(old).WithContext(ctx).Get([]byte("small"), nil)
				cancel()
			}
			c.Heal()
		})
	}
}

// A leader that has stepped aside gives the other nodes time for several elections, because they
// may split their votes. If they still have no leader, it campaigns again.
func TestLeaderThatSteppedAsideWaitsForSuccessor(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, tc := range []struct {
		name      string
		undecided time.Duration // how long the other nodes cannot elect a leader
		reelected bool
	}{
		{name: "for 8 election timeouts", undecided: 800 * time.Millisecond},
		{name: "for 50 election timeouts", undecided: 5 * time.Second, reelected: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				old := c.WaitLeader()
				clustertest.MustPut(t, c.DB(old), "small", "v")
				warnings := c.Node(old).Subscribe(100, skiff.KindWarning)
				c.SetMTU(old, 1000)
				// The old leader has the longest log, so it votes for neither of the other nodes.
				c.Cut((old+1)%3, (old+2)%3)
				c.Cut((old+2)%3, (old+1)%3)
				putLarge(t, c.DB(old))
				awaitWarning(t, warnings, "MTU")

				time.Sleep(tc.undecided)
				if leads := c.Leader() == old; leads != tc.reelected {
					t.Errorf("the old leader leads: %v, want %v", leads, tc.reelected)
				}
				c.Heal()
			})
		})
	}
}

// A leader with a small MTU stays if the other nodes could not elect a successor. It can still
// serve stale reads and status reports.
func TestLeaderWithSmallMTUStaysIfOthersHaveNoQuorum(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		c.Kill((leader + 1) % 3)
		clustertest.MustPut(t, c.DB(leader), "small", "v")
		warnings, term := c.Node(leader).Subscribe(100, skiff.KindWarning), c.Node(leader).Term()
		c.SetMTU(leader, 1000)
		putLarge(t, c.DB(leader))
		awaitWarning(t, warnings, "MTU")
		time.Sleep(2 * time.Minute)
		if now := c.Node(leader).Term(); now != term || c.Leader() != leader {
			t.Errorf("got leader %d in term %d, want still leader %d in term %d", c.Leader(), now, leader, term)
		}
	})
}

// If all nodes have a small MTU, elections do not help. They stay rare, and the cluster keeps a
// leader.
func TestLeadersStepDownOnceAMinute(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		term := c.Node(c.WaitLeader()).Term()
		for _, i := range c.Members() {
			c.SetMTU(i, 1000)
		}

		for range 120 {
			if leader := c.Leader(); leader >= 0 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
				_ = c.DB(leader).WithContext(ctx).Put([]byte("large"), make([]byte, 2000), nil)
				cancel()
			}
			time.Sleep(time.Second / 2)
		}

		if elections := c.Node(0).Term() - term; elections > 12 {
			t.Errorf("%d elections of three nodes in two minutes, want at most 12", elections)
		}

		c.Heal()
		clustertest.MustPut(t, c.Client().WithContext(t.Context()), "k", "v") // raft backs off for up to 10 s
	})
}

// A slow link counts as progress: one entry takes half a minute, but its chunks are acknowledged
// continuously.
func TestSlowLinkIsProgress(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.HeartbeatTimeout = 2 * time.Second }))
		leader := c.WaitLeader()
		term := c.Node(leader).Term()
		c.SetLinks(skifftest.Link{Bandwidth: 64 << 10})
		clustertest.MustPut(t, c.DB(leader).WithContext(t.Context()), "k", string(payload.Incompressible(2<<20)))
		if now := c.Node(leader).Term(); now != term {
			t.Errorf("term %d became %d, want no election", term, now)
		}
	})
}

// A follower with a hung disk reports that it is not ready, so that a rolling restart does not
// count on it.
func TestFollowerWithHungDiskIsNotReady(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		hung := (leader + 1) % 3
		want := func(after time.Duration, ready bool, reached int) {
			t.Helper()
			time.Sleep(after)
			s, got := c.Node(hung).Stats(), c.Node(leader).Stats().ReachedVoters
			if s.Ready != ready {
				t.Errorf("the follower is ready: %v (%s), want %v", s.Ready, s.WaitingFor, ready)
			}
			if got != reached {
				t.Errorf("the leader reaches %d voters, want %d", got, reached)
			}
			if !ready && !strings.Contains(s.WaitingFor, "disk hangs") {
				t.Errorf("the follower waits for %q, want text with 'disk hangs'", s.WaitingFor)
			}
		}

		c.SlowDisk(hung, time.Minute)
		clustertest.MustPut(t, c.DB(leader), "k", "v")
		want(9*time.Second, true, 3)

		// Put returns once the other follower has the entry, which may be before this one has begun
		// to write it. So heal the disk only now. The write in progress still takes a minute.
		c.HealDisk(hung)
		want(3*time.Second, false, 2)
		want(40*time.Second, false, 2)
		want(15*time.Second, true, 3)
	})
}

func TestNodeBehindFirewallReportsIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		closed := (leader + 1) % 3
		c.Shield(closed)
		time.Sleep(5 * time.Second)
		short := func(i int) string { return address.Short(c.Address(i)) }
		want := short(leader) + " is the leader, but nothing arrives here: can the others connect to " + short(closed) + "?"
		if got := c.Node(closed).Stats().WaitingFor; got != want {
			t.Errorf("%q, want %q", got, want)
		}
	})
}
