package placement_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// wantAt fails the test unless each of the members has the value in its local state store.
func wantAt(t *testing.T, c *skifftest.Cluster, key, value string, members ...int) {
	t.Helper()
	for _, i := range members {
		if got, err := c.DB(i).WithConsistency(skiff.StaleReads).Get([]byte(key), nil); err != nil || string(got) != value {
			t.Errorf("node %d has %s=%q, %v; want %q", i, key, got, err, value)
		}
	}
}

// missing returns the numbers of the members that a CommitError lists as missing.
func missing(t *testing.T, c *skifftest.Cluster, err error) (numbers []int) {
	t.Helper()
	e, named := errors.AsType[*skiff.CommitError](err)
	if !named {
		t.Fatalf("%v is not a CommitError", err)
	}
	for _, i := range c.Members() {
		if slices.Contains(e.Missing, c.Address(i)) {
			numbers = append(numbers, i)
		}
	}
	return numbers
}

func TestCommitLevels(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const replica = 5
		c := skifftest.New(t, 5, skifftest.WithZones("a", "a", "a", "b", "c"),
			skifftest.WithOptions(func(i int, o *skiff.Options) { o.Nonvoter = i == replica }))
		c.Add()
		time.Sleep(time.Second) // the leader asks each member for its zone

		for name, db := range map[string]*skiff.DB{
			"client":   c.Client(),
			"follower": c.DB((c.WaitLeader() + 1) % 5),
			"leader":   c.DB(c.WaitLeader()),
		} {
			put := func(db *skiff.DB, value string) error { return db.Put([]byte(name), []byte(value), nil) }
			for n := range 20 {
				value := fmt.Sprint(n)
				require.NoError(t, put(db.WithCommit(skiff.CommitAll), value))
				wantAt(t, c, name, value, 0, 1, 2, 3, 4)
			}

			require.NoError(t, put(db.WithCommit(skiff.CommitQuorum, c.Address(replica)), "replica"))
			wantAt(t, c, name, "replica", replica)
			require.NoError(t, put(db.WithCommit(skiff.CommitZones(3)), "zones"))
			wantAt(t, c, name, "zones", 3, 4)

			if err := put(db.WithCommit(skiff.CommitZones(4)), "more zones"); !errors.Is(err, skiff.ErrNotApplied) ||
				!strings.Contains(err.Error(), "3 zones") {
				t.Errorf("%s: four of three zones: got %v, want ErrNotApplied with '3 zones'", name, err)
			}
			for _, bad := range []*skiff.DB{db.WithCommit(skiff.CommitZones(0)), db.WithCommit(skiff.CommitAll, "nonsense")} {
				if err := put(bad, "bad"); !errors.Is(err, skiff.ErrRejected) || !isOptionError(err) {
					t.Errorf("%s: an invalid commit level: got %v, want ErrRejected and an OptionError", name, err)
				}
			}
			if err := put(db.WithCommit(skiff.CommitAll, "10.9.9.9:1"), "stranger"); !errors.Is(err, skiff.ErrNotApplied) {
				t.Errorf("%s: a non-member: got %v, want ErrNotApplied", name, err)
			}
			wantAt(t, c, name, "zones", 3, 4)
		}
	})
}

// commitTimeout is the timeout for writes that cannot reach their commit level. A client needs up
// to 2 s, its RPCTimeout, to fail over from a paused node.
const commitTimeout = 3 * time.Second

// A write that must reach two regions waits for the minority region, and fails with
// ErrNotEverywhere while that region is unresponsive.
func TestCommitRegions(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithZones("eu/a", "eu/b", "us/c"))
		time.Sleep(time.Second) // the leader asks each member for its region
		c.Transfer(0)
		for name, db := range map[string]*skiff.DB{"client": c.Client(), "follower": c.DB(1), "leader": c.DB(0)} {
			put := func(regions int, value string) error {
				ctx, cancel := context.WithTimeout(t.Context(), commitTimeout)
				defer cancel()
				return db.WithContext(ctx).WithCommit(skiff.CommitRegions(regions)).Put([]byte(name), []byte(value), nil)
			}

			for n := range 20 {
				require.NoError(t, put(2, fmt.Sprint(n)))
				wantAt(t, c, name, fmt.Sprint(n), 2)
			}

			if err := put(3, "too many"); !errors.Is(err, skiff.ErrNotApplied) || !strings.Contains(err.Error(), "2 regions") {
				t.Errorf("%s: three of two regions: got %v, want ErrNotApplied with '2 regions'", name, err)
			}
			for _, bad := range []int{0, -1, 1 << 15, 1 << 20} {
				if err := put(bad, "bad"); !errors.Is(err, skiff.ErrRejected) || !isOptionError(err) {
					t.Errorf("%s: %d regions: got %v, want ErrRejected and an OptionError", name, bad, err)
				}
			}

			c.Pause(2)
			if err := put(1, "one region"); err != nil {
				t.Errorf("%s: one region: %v", name, err)
			}
			if err := put(2, "late"); !errors.Is(err, skiff.ErrNotEverywhere) || !slices.Equal(missing(t, c, err), []int{2}) {
				t.Errorf("%s: without the other region: got %v, want ErrNotEverywhere that names node 2", name, err)
			}
			c.Resume(2)
			c.WaitReady()
		}
	})
}

// A write whose commit level needs a member that is known to be down is refused. A write that does
// not reach its commit level in time fails with ErrNotEverywhere, but is applied.
func TestNotEverywhere(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 5)
		leader := c.WaitLeader()
		away := (leader + 1) % 5
		for name, db := range map[string]*skiff.DB{"client": c.Client(), "follower": c.DB((leader + 2) % 5), "leader": c.DB(leader)} {
			everywhere := db.WithCommit(skiff.CommitAll)
			for i := range 5 { // opens connections between all nodes
				require.NoError(t, c.DB(i).WithCommit(skiff.CommitAll).Put([]byte(name), nil, nil))
			}

			c.Pause(away)
			ctx, cancel := context.WithTimeout(t.Context(), commitTimeout)
			key, err := everywhere.Append(ctx, []byte(name), []byte("v"))
			cancel()
			if !errors.Is(err, skiff.ErrNotEverywhere) || !errors.Is(err, context.DeadlineExceeded) ||
				!slices.Equal(missing(t, c, err), []int{away}) {
				t.Fatalf("%s: got %v, want ErrNotEverywhere and DeadlineExceeded, naming node %d", name, err, away)
			}
			for _, other := range []error{skiff.ErrNotApplied, skiff.ErrUnknownOutcome, skiff.ErrRejected} {
				if errors.Is(err, other) {
					t.Errorf("%s: the error also matches %v: %v", name, other, err)
				}
			}

			if got, err := db.Get(key, nil); err != nil || string(got) != "v" {
				t.Errorf("%s: the write was not applied: got %q, %v, want 'v'", name, got, err)
			}
			e, _ := errors.AsType[*skiff.Error](err)
			_, written, _ := db.GetVersioned(t.Context(), key)
			if version, err := db.Resolve(t.Context(), e.Token); err != nil || version != written {
				t.Errorf("%s: resolved to %d, %v; want %d", name, version, err, written)
			}

			// Repeated with its token, the write is not applied again, but waits until it reaches
			// the commit level.
			c.Resume(away)
			if version, err := everywhere.WriteIf(t.Context(), new(leveldb.Batch),
				skiff.WithToken(e.Token)); err != nil || version != written {
				t.Errorf("%s: repeated: %d, %v; want %d", name, version, err, written)
			}
			wantAt(t, c, string(key), "v", away)

			// Update does not retry after ErrNotEverywhere.
			c.Pause(away)
			runs := 0
			ctx, cancel = context.WithTimeout(t.Context(), commitTimeout)
			err = everywhere.Update(ctx, func(tx *skiff.Tx) error {
				runs++
				return tx.Put([]byte("runs"), fmt.Append(nil, runs))
			})
			cancel()
			if runs != 1 || !errors.Is(err, skiff.ErrNotEverywhere) {
				t.Errorf("%s: Update ran %d times and returned %v, want one run and ErrNotEverywhere", name, runs, err)
			}
			c.Resume(away)

			c.Kill(away)
			time.Sleep(10 * time.Second)
			before, _, _ := db.GetVersioned(t.Context(), []byte("runs"))
			err = everywhere.Put([]byte("runs"), nil, nil)
			if !errors.Is(err, skiff.ErrNotApplied) || !slices.Equal(missing(t, c, err), []int{away}) {
				t.Errorf("%s: with a member that is down: got %v, want ErrNotApplied that names node %d",
					name, err, away)
			}
			if after, _, _ := db.GetVersioned(t.Context(), []byte("runs")); string(after) != string(before) {
				t.Errorf("%s: the refused write was applied", name)
			}
			c.Restart(away)
			c.WaitReady()
		}
	})
}

// An applied write is repeated with its token while a voter is down. The error must not be
// ErrNotApplied.
func TestRepeatedWhileAVoterIsDown(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		away := (c.WaitLeader() + 1) % 3
		db := c.Client().WithCommit(skiff.CommitAll)
		require.NoError(t, db.Put([]byte("connects"), nil, nil))

		c.Pause(away)
		ctx, cancel := context.WithTimeout(t.Context(), commitTimeout)
		defer cancel()
		batch := new(leveldb.Batch)
		batch.Put([]byte("k"), []byte("v"))
		_, err := db.WriteIf(ctx, batch)
		e, ok := errors.AsType[*skiff.Error](err)
		if !ok || !errors.Is(err, skiff.ErrNotEverywhere) {
			t.Fatal(err)
		}

		c.Kill(away)
		time.Sleep(5 * time.Second)
		if _, err = db.WriteIf(t.Context(), batch, skiff.WithToken(e.Token)); !errors.Is(err, skiff.ErrUnknownOutcome) ||
			errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("repeated: got %v, want ErrUnknownOutcome, not ErrNotApplied", err)
		}
	})
}

// A write stops waiting for a voter that is removed, and does not wait for a node that joined after
// the write's log index.
func TestCommitAllWithRemovedVoter(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		away := (leader + 1) % 3
		db := c.DB(leader).WithCommit(skiff.CommitAll).WithContext(t.Context()) // without a deadline
		require.NoError(t, db.Put([]byte("connects"), nil, nil))

		c.Pause(away)
		done := make(chan error, 1)
		go func() { done <- db.Put([]byte("k"), nil, nil) }()
		time.Sleep(5 * time.Second)
		c.Remove(away)

		err := <-done
		e, _ := errors.AsType[*skiff.Error](err)
		if !errors.Is(err, skiff.ErrNotEverywhere) || e == nil {
			t.Fatalf("without the removed voter: got %v, want a *skiff.Error with ErrNotEverywhere", err)
		}

		added := c.Add()
		_, err = c.DB(leader).WithCommit(skiff.CommitAll, c.Address(added)).
			WriteIf(t.Context(), new(leveldb.Batch), skiff.WithToken(e.Token))
		if !errors.Is(err, skiff.ErrNotEverywhere) {
			t.Errorf("at a later member: got %v, want ErrNotEverywhere", err)
		}
	})
}

// ErrNotEverywhere names the missing members, no matter how short the timeout is.
func TestNotEverywhereNamesMembers(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})

		seen := 0
		for _, base := range []*skiff.DB{c.DB(0), c.DB(1), c.Client()} {
			db := base.WithCommit(skiff.CommitAll)
			require.NoError(t, db.Put([]byte("connects"), nil, nil))
			for d := 5 * time.Millisecond; d < 150*time.Millisecond; d += 2 * time.Millisecond {
				ctx, cancel := context.WithTimeout(t.Context(), d)
				err := db.WithContext(ctx).Put([]byte("k"), nil, nil)
				cancel()
				if errors.Is(err, skiff.ErrNotEverywhere) {
					seen++
					if len(missing(t, c, err)) == 0 {
						t.Errorf("with a timeout of %v the error names no member: %v", d, err)
					}
				}
			}
		}

		if seen == 0 {
			t.Error("no write timed out, so this test proves nothing")
		}
	})
}

// The caller cancels while its node dials a healthy, distant member.
func TestCommitLevelCanceledDuringCheckBlamesNoMember(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		follower, other := (c.WaitLeader()+1)%3, (c.WaitLeader()+2)%3
		c.SetLink(follower, other, skifftest.Link{Delay: time.Second / 2})
		c.Kill(other) // closes the connection between the two
		c.Restart(other)

		ctx, cancel := context.WithCancel(t.Context())
		defer time.AfterFunc(time.Second/10, cancel).Stop()
		err := c.DB(follower).WithCommit(skiff.CommitAll).WithContext(ctx).Put([]byte("k"), nil, nil)
		if !errors.Is(err, context.Canceled) || errors.Is(err, skiff.ErrUnreachable) {
			t.Errorf("got %v, want context.Canceled, and no unreachable member", err)
		}
	})
}

// A dial with a context that is done fails at once, which says nothing about the member.
func TestCommitLevelWithDoneContextBlamesNoMember(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		done, cancel := context.WithCancel(t.Context())
		cancel()

		for i := range 3 {
			err := c.DB(i).WithCommit(skiff.CommitAll).WithContext(done).Put([]byte("k"), nil, nil)
			if !errors.Is(err, skiff.ErrNotApplied) || !errors.Is(err, context.Canceled) {
				t.Errorf("node %d: got %v, want ErrNotApplied and context.Canceled", i, err)
			}
			if errors.Is(err, skiff.ErrUnreachable) {
				t.Errorf("node %d: got %v, although all members are reachable", i, err)
			}
		}
	})
}
