package test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// A transaction across tables with different TTLs and leases works on a node of the latest release.
func TestTablesOnAReleasedNode(t *testing.T) {
	t.Parallel()
	ctx, db := startReleasedNode(t)
	lease, err := db.Leases().Grant(ctx, time.Hour)
	require.NoError(t, err)

	users := table.New[string, int](db.WithoutTTL(), "row/")
	sessions := users.WithDB(db.WithTTL(time.Second))
	workers := users.WithDB(db.Leases().DB(lease.ID).While(skiff.IfAbsent([]byte("stop"))))
	private := users.WithDB(db.Extension("app").WithoutTTL())

	login := func(tx *skiff.Tx) error {
		return errors.Join(users.WithTx(tx).Put("user", 1), sessions.WithTx(tx).Put("session", 1),
			workers.WithTx(tx).Put("worker", 1), private.WithTx(tx).Put("private", 1))
	}
	wantKeys := func(tb *table.Table[string, int], want ...string) {
		t.Helper()
		var got []string
		for row, err := range tb.Scan(ctx, table.Range[string]{}) {
			require.NoError(t, err)
			got = append(got, row.Key)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
	}

	begun := false
	for change, err := range users.Watch(ctx) { // until the session has expired
		if err == nil && !begun {
			begun, err = true, db.WithTTL(time.Second).Update(ctx, login)
		}
		require.NoError(t, err)
		if change.Kind == table.Delete {
			break
		}
	}
	wantKeys(users, "user", "worker")
	wantKeys(private, "private")

	require.NoError(t, errors.Join(db.Leases().Revoke(ctx, lease.ID), db.Put([]byte("stop"), nil, nil)))
	if err := db.Update(ctx, login); !errors.Is(err, skiff.ErrConditionEnded) {
		t.Errorf("after the condition has failed: got %v, want ErrConditionEnded", err)
	}
	wantKeys(users, "user")
}

// startReleasedNode runs one node of the latest released version, and returns a client of it.
func startReleasedNode(t *testing.T) (context.Context, *skiff.DB) {
	address := clustertest.FreeAddresses(t, 1)[0]
	old := buildRelease(t, released.Supported)
	log, err := os.Create(filepath.Join(t.ArtifactDir(), "node.log"))
	require.NoError(t, err)
	t.Cleanup(func() { _ = log.Close() })
	node, err := process.Start([]string{old, "serve", address, "--in-memory"}, func([]byte) {}, log)
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := node.Signal(syscall.SIGKILL); err != nil {
			t.Error(err)
		}
		<-node.Done()
	})
	ctx := testmode.Context(t)
	db, err := skiff.Dial(ctx, []string{address}, skiff.DialOptions{RequestTimeout: time.Minute})
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return ctx, db
}
