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
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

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
