package skiff_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// belowRoles is a simulated version whose state machine checks roles only once there is an admin.
const belowRoles = command.LevelRoles - 1

// newOldCluster bootstraps a cluster of that version, with TLS. Its role "app" may write "order/".
func newOldCluster(t *testing.T, size int) (*mixedCluster, *clustertest.Authority) {
	a := clustertest.NewAuthority(t)
	c := &mixedCluster{Cluster: clustertest.PrepareTLS(t, a, size)}
	for range size {
		c.supports = append(c.supports, belowRoles)
	}

	withTLS := c.ChangeNode
	c.ChangeNode = func(i int, o *skiff.Options) {
		withTLS(i, o)
		o.PlayVersion(command.SupportedLevels[:c.supports[i]])
	}
	c.StartAll()

	orders := skiff.Rights{Write: clustertest.Prefixes("order/")}
	require.NoError(t, c.Node(0).DB().Cluster().Grant(t.Context(), "app", orders))
	return c, a
}

// After a full-stop upgrade, a member that is down holds back only the levels above the minimum. It
// stops if it returns with its old version.
func TestNewLeaderRaisesToMinLevel(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := newOldCluster(t, 3)
		for i := range 3 {
			c.Stop(i)
		}
		c.restart(0, len(command.SupportedLevels))
		c.restart(1, len(command.SupportedLevels))

		db := c.Node(0).DB() // the call begins before the election
		if _, err := db.Expiry(t.Context(), []byte("k")); err != leveldb.ErrNotFound {
			t.Fatalf("got %v, want ErrNotFound", err)
		}
		clustertest.MustPut(t, db.WithTTL(time.Hour), "k", "first")
		clustertest.MustPut(t, db.KeepTTL(), "k", "second")

		time.Sleep(time.Minute)
		c.wantLevel(command.MinLevel)
		if err := c.tryStart(2, belowRoles); !errors.Is(err, skiff.ErrOutdated) {
			t.Errorf("the old member: got %v, want ErrOutdated", err)
		}
	})
}

// withOldLeader returns a cluster whose leader is below the minimum level, because node 4 is down.
// Node 0 runs this version.
func withOldLeader(t *testing.T) (*mixedCluster, *clustertest.Authority) {
	c, a := newOldCluster(t, 5)
	c.Stop(4)
	c.Stop(0)
	c.WaitLeader()

	c.restart(0, len(command.SupportedLevels))
	c.WaitReady()
	return c, a
}

// Such a leader would apply writes with another meaning, so no node or client of this version sends
// it any. A leader of this version cures that.
func TestNoWritesBelowMinLevel(t *testing.T) {
	t.Parallel()
	key := []byte("order/1")
	writes := map[string]func(context.Context, *skiff.DB) error{
		"put": func(_ context.Context, db *skiff.DB) error { return db.Put(key, nil, nil) },
		"put with a TTL": func(_ context.Context, db *skiff.DB) error {
			return db.WithTTL(time.Hour).Put(key, nil, nil)
		},
		"put that keeps a TTL": func(_ context.Context, db *skiff.DB) error { return db.KeepTTL().Put(key, nil, nil) },
		"transaction": func(ctx context.Context, db *skiff.DB) error {
			return db.Update(ctx, func(tx *skiff.Tx) error { return tx.Put(key, nil) })
		},
		"grant": func(ctx context.Context, db *skiff.DB) error {
			return db.Cluster().Grant(ctx, "other", skiff.Rights{Read: [][]byte{key}})
		},
		"lease": func(ctx context.Context, db *skiff.DB) error {
			_, err := db.NewLease(ctx, time.Minute)
			return err
		},
		"lock": func(ctx context.Context, db *skiff.DB) error {
			_, err := lock.Take(ctx, db, "job", lock.Options{})
			return err
		},
		"index": func(ctx context.Context, db *skiff.DB) error {
			byValue := func(_, value string) []string { return []string{value} }
			_, err := table.OpenIndex(ctx, table.New[string, string](db, "row/"), "value", byValue)
			return err
		},
	}

	clustertest.Bubble(t, func(t *testing.T) {
		c, a := withOldLeader(t)
		client, err := skiff.Dial(t.Context(), c.Addrs[1:4], skiff.DialOptions{
			Transport: c.Net.Host("client"),
			TLS:       a.MemberTLS(c.Addrs[0]),
		})
		require.NoError(t, err)
		defer client.Close()

		for who, db := range map[string]*skiff.DB{"node": c.Node(0).DB(), "client of old nodes": client} {
			for name, write := range writes {
				begun := time.Now()
				err := write(t.Context(), db)

				level, ok := errors.AsType[*skiff.LevelError](err)
				if !ok || len(level.Behind) != 4 || !errors.Is(err, skiff.ErrNotApplied) || errors.Is(err, skiff.ErrRejected) {
					t.Errorf("%s, %s: got %v, want ErrNotApplied with a LevelError of four members", who, name, err)
				}
				if took := time.Since(begun); took > time.Second {
					t.Errorf("%s, %s: took %v, want a refusal at once", who, name, took)
				}
			}
			clustertest.WantAbsent(t, db, string(key))
		}

		err = mirror.Run(t.Context(), client, mirror.Cluster(clustertest.New(t, 1, nil).Node(0).DB()), mirror.Options{})
		if !errors.Is(err, skiff.ErrUnsupported) {
			t.Errorf("a mirror of a source without expiries: got %v, want ErrUnsupported", err)
		}

		for i := 1; i < 4; i++ {
			c.restart(i, len(command.SupportedLevels))
		}
		clustertest.MustPut(t, client, string(key), "cured")
		clustertest.MustPut(t, c.Node(0).DB(), string(key), "cured")
	})
}

// An old client does not ask for the minimum level. The node refuses what nobody would check.
func TestRolesApplyBelowTheirLevel(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := withOldLeader(t)
		old, err := c.DialWith(a.Files(a.Client("app", time.Hour)))
		require.NoError(t, err)
		defer old.Close()
		old.PlayVersion(command.SupportedLevels[:belowRoles])

		for name, err := range map[string]error{
			"put":   old.Put([]byte("price/1"), nil, nil),
			"grant": old.Cluster().Grant(t.Context(), "app", skiff.Rights{Administer: true}),
		} {
			if !errors.Is(err, skiff.ErrRejected) {
				t.Errorf("%s without the permission: got %v, want ErrRejected", name, err)
			}
		}
		clustertest.WantAbsent(t, c.Node(0).DB(), "price/1")
	})
}

// clusterBelowExpiry returns a cluster below command.LevelExpiry, a client of that version, and a
// function for the cluster's full-stop upgrade.
func clusterBelowExpiry(t *testing.T) (c *skifftest.Cluster, db *skiff.DB, upgrade func()) {
	levels := command.SupportedLevels[:command.LevelExpiry-1]
	play := func(o *skiff.Options) { o.PlayVersion(levels) }
	c = skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { play(o) }))
	db = c.Client()
	db.PlayVersion(levels)

	return c, db, func() {
		levels = command.SupportedLevels
		for _, i := range c.Members() {
			c.Stop(i)
		}
		for _, i := range c.Members() {
			require.NoError(t, c.RestartWith(i, play))
		}
		c.WaitReady()
	}
}

// Keys from before the upgrade get their labels, and keep their versions.
func TestUpgradeLabelsKeys(t *testing.T) {
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		c, db, upgrade := clusterBelowExpiry(t)
		ctx, last := t.Context(), []byte("s/1199")
		batch := new(leveldb.Batch)
		for i := range 1200 {
			batch.Put(fmt.Appendf(nil, "s/%04d", i), []byte("old"))
		}
		version, err := db.WithTTL(2*time.Minute).WriteIf(ctx, batch)
		require.NoError(t, err)
		deadline := time.Now().Add(2 * time.Minute)

		// Below the level, the check has no effect.
		_, err = db.CompareAndSwap(ctx, []byte("s/0007"), version, []byte("replaced"))
		require.NoError(t, err)

		var start skiff.Cursor
		for commit, err := range db.Watch(ctx, nil) {
			require.NoError(t, err)
			start = commit.Cursor
			break
		}

		upgrade()
		time.Sleep(10 * time.Second)
		if _, err := db.CompareAndSwap(ctx, last, version, nil); !errors.Is(err, skiff.ErrTTLUnspecified) {
			t.Fatalf("after the upgrade: got %v, want ErrTTLUnspecified", err)
		}
		kept, err := db.KeepTTL().CompareAndSwap(ctx, last, version, nil)
		require.NoError(t, err)
		expiry, err := db.Expiry(ctx, last)
		if got, _ := expiry.Deadline(); err != nil || got.Sub(deadline).Abs() > time.Second {
			t.Errorf("got the expiry %v, %v, want %v", expiry, err, deadline)
		}

		for commit, err := range db.Watch(ctx, nil, skiff.After(start)) {
			require.NoError(t, err)
			if len(commit.Changes) == 0 {
				continue
			}
			if commit.Version != kept {
				t.Errorf("the first event has version %d, want %d: labels are no events", commit.Version, kept)
			}
			break
		}

		c.WantSame()
		time.Sleep(4 * time.Minute)
		clustertest.WantPairs(t, db, nil, "s/0007=replaced")
	})
}

// A mirror that starts during the labeling waits for it, and copies the deadlines.
func TestMirrorWaitsForLabels(t *testing.T) {
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		c, db, upgrade := clusterBelowExpiry(t)
		const keys = 10_000 // 20 writes of labels in sequence, which take 0.4 s
		batch := new(leveldb.Batch)
		for i := range keys {
			batch.Put(fmt.Append(nil, i), nil)
		}
		require.NoError(t, db.WithTTL(time.Hour).Write(batch, nil))
		target := mirror.Cluster(skifftest.New(t, 1).Client())

		c.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
		upgrade()
		source := c.Node(0).DB()
		if _, err := source.Expiry(t.Context(), nil); !errors.Is(err, skiff.ErrUnsupported) {
			t.Fatalf("got %v, want ErrUnsupported, since the labeling has only begun", err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := mirror.Run(ctx, source, target, mirror.Options{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want the mirror to run until its deadline", err)
		}
		if p, err := mirror.PromoteWith(t.Context(), target, nil, mirror.PromoteOptions{}); err != nil || p.Expiring != keys {
			t.Errorf("got %+v, %v, want %d expiring keys", p, err, keys)
		}
	})
}

// A leader without leases finishes the labeling too.
func TestUpgradeAfterAllLeasesHaveEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, db, upgrade := clusterBelowExpiry(t)
		clustertest.MustPut(t, db.WithTTL(time.Second), "gone", "v")
		clustertest.MustPut(t, db, "k", "v")
		time.Sleep(5 * time.Second)

		upgrade()
		time.Sleep(10 * time.Second)
		clustertest.MustPut(t, db.KeepTTL(), "k", "kept")
	})
}
