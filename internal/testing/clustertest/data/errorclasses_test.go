package data_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// onBothHandles runs a test on a node's handle and on a client's, in a healthy cluster with TLS.
func onBothHandles(t *testing.T, test func(*testing.T, *skifftest.Cluster, *skiff.DB)) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithTLS())
		c.SetLinks(skifftest.Link{Delay: time.Millisecond})
		require.NoError(t, c.DB(0).Cluster().Grant(t.Context(), "client", skiff.Rights{Administer: true, Write: [][]byte{nil}}))
		t.Log("node")
		test(t, c, c.DB(0))
		t.Log("client")
		test(t, c, c.Client())
	})
}

func errorOf[T any](_ T, err error) error { return err }

// writesOf returns each kind of write through a handle.
func writesOf(ctx context.Context, db *skiff.DB) map[string]func() error {
	db, k := db.WithContext(ctx), []byte("k")
	return map[string]func() error{
		"Put":         func() error { return db.Put(k, nil, nil) },
		"Delete":      func() error { return db.Delete(k, nil) },
		"PutIfAbsent": func() error { return errorOf(db.PutIfAbsent(ctx, []byte("new"), nil)) },
		"Append":      func() error { return errorOf(db.Append(ctx, k, nil)) },
		"Update":      func() error { return db.Update(ctx, func(tx *skiff.Tx) error { return tx.Put(k, nil) }) },
	}
}

// callsOf returns reads and writes through a handle.
func callsOf(ctx context.Context, db *skiff.DB) map[string]func() error {
	calls := writesOf(ctx, db)
	db, k := db.WithContext(ctx), []byte("k")
	calls["Get"] = func() error { return errorOf(db.Get(k, nil)) }
	calls["Has"] = func() error { return errorOf(db.Has(k, nil)) }
	calls["GetSnapshot"] = func() error { return errorOf(db.GetSnapshot()) }
	calls["View"] = func() error { return db.View(ctx, func(*skiff.Tx) error { return nil }) }
	calls["DeleteRange"] = func() error { return errorOf(db.DeleteRange(ctx, nil)) }
	calls["Put with a TTL"] = func() error { return db.WithTTL(time.Hour).Put(k, nil, nil) }
	calls["Put to all"] = func() error { return db.WithCommit(skiff.CommitAll).Put(k, nil, nil) }
	calls["Grant a lease"] = func() error { return errorOf(db.Leases().Grant(ctx, time.Hour)) }
	calls["Watch"] = func() error {
		for _, err := range db.Watch(ctx, nil) {
			return err
		}
		return nil
	}
	return calls
}

type shutdownError struct{}

func (shutdownError) Error() string { return "shutting down" }

func wantCanceled(t *testing.T, call string, err error) {
	t.Helper()
	if !errors.Is(err, context.Canceled) || !errors.As(err, new(shutdownError)) {
		t.Errorf("%s: %v lacks the cancellation or its cause", call, err)
	}
	if errors.Is(err, skiff.ErrUnreachable) || errors.Is(err, skiff.ErrNoLeader) || errors.Is(err, skiff.ErrRejected) {
		t.Errorf("%s: %v blames the cluster or the request", call, err)
	}
}

func TestCanceledContextIsNotAClusterError(t *testing.T) {
	onBothHandles(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(shutdownError{})
		for name, call := range callsOf(ctx, db) {
			wantCanceled(t, name, call())
		}

		expired, stop := context.WithTimeout(t.Context(), 0)
		defer stop()
		for name, call := range callsOf(expired, db) {
			if err := call(); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, skiff.ErrUnreachable) {
				t.Errorf("%s after the deadline: got %v, want context.DeadlineExceeded, not ErrUnreachable", name, err)
			}
		}
	})
}

// The context is canceled while a client waits for a reply, or for its connection.
func TestContextCanceledDuringACall(t *testing.T) {
	onBothHandles(t, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
		if db != c.Client() {
			return // a node's calls do not block in this cluster
		}
		for name := range callsOf(t.Context(), db) {
			for _, db := range []*skiff.DB{db, db.As("connects for " + name)} {
				ctx, cancel := context.WithCancelCause(t.Context())
				result := make(chan error)
				go func() { result <- callsOf(ctx, db)[name]() }()
				synctest.Wait()
				cancel(shutdownError{})
				wantCanceled(t, name, <-result)
			}
		}
	})
}

func wantRejected(t *testing.T, call string, err error) {
	t.Helper()
	if !errors.Is(err, skiff.ErrRejected) || errors.Is(err, skiff.ErrNotApplied) || errors.Is(err, skiff.ErrUnknownOutcome) {
		t.Errorf("%s: got %v, want only ErrRejected", call, err)
	}
}

func TestInvalidArgumentsAreRejected(t *testing.T) {
	onBothHandles(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		ctx, k := t.Context(), []byte("k")
		for option, db := range map[string]*skiff.DB{
			"a short TTL":             db.WithTTL(time.Millisecond),
			"a negative TTL":          db.WithTTL(-time.Hour),
			"an unknown lease":        db.Leases().DB(7),
			"an empty condition":      db.While(skiff.Condition{}),
			"a token as a condition":  db.While(skiff.WithToken("t")),
			"no commit level":         db.WithCommit(skiff.CommitZones(0)),
			"a malformed member":      db.WithCommit(skiff.CommitQuorum, "::"),
			"an unknown role":         db.As("nobody"),
			"an unknown role and TTL": db.As("nobody").WithTTL(time.Hour),
			"an unknown role and all": db.As("nobody").WithCommit(skiff.CommitAll),
		} {
			for name, call := range writesOf(ctx, db) {
				wantRejected(t, name+" with "+option, call())
			}
		}

		_, _, appendErr := db.AppendLeased(ctx, 0, k, nil)
		for name, err := range map[string]error{
			"a large key":        db.Put(make([]byte, 1<<20), nil, nil),
			"NewLease":           errorOf(db.NewLease(ctx, 0)),
			"Grant a lease":      errorOf(db.Leases().Grant(ctx, 0)),
			"AppendLeased":       appendErr,
			"an empty condition": errorOf(db.WriteIf(ctx, nil, skiff.Condition{})),
			"a malformed token":  errorOf(db.WriteIf(ctx, nil, skiff.WithToken("t"))),
			"two tokens":         errorOf(db.WriteIf(ctx, nil, skiff.WithToken("t"), skiff.WithToken("u"))),
			"an empty role":      db.Cluster().Grant(ctx, "", skiff.Rights{Administer: true}),
			"a malformed member": db.Cluster().Leave(ctx, "::"),
		} {
			wantRejected(t, name, err)
		}
	})
}
