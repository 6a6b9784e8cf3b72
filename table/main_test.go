package table_test

import (
	"errors"
	"iter"
	"reflect"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

// delay is the one-way latency of links. No read or commit of a client finishes in less.
const delay = time.Millisecond

// inCluster runs a test on a fake clock.
func inCluster(t *testing.T, nodes int, test func(*testing.T, *skifftest.Cluster)) {
	t.Helper()
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, nodes)
		c.SetLinks(skifftest.Link{Delay: delay})
		test(t, c)
	})
}

// onNodeAndClient runs a test with each kind of handle.
func onNodeAndClient(t *testing.T, test func(*testing.T, *skiff.DB)) {
	t.Parallel()
	t.Run("node", func(t *testing.T) {
		inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) { test(t, c.DB(0)) })
	})
	t.Run("client", func(t *testing.T) {
		inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) { test(t, c.Client()) })
	})
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, want %+v", what, got, want)
	}
}

// wantError checks that err matches all targets, and no other outcome of a write.
func wantError(t *testing.T, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Errorf("got %v, want %v", err, target)
		}
	}
	for _, outcome := range []error{
		skiff.ErrNotApplied, skiff.ErrRejected, skiff.ErrUnknownOutcome, skiff.ErrNotEverywhere,
	} {
		if errors.Is(err, outcome) && !errors.Is(errors.Join(targets...), outcome) {
			t.Errorf("%v also matches %v", err, outcome)
		}
	}
}

func wantDecodeError(t *testing.T, err error, key string) {
	t.Helper()
	if e, ok := errors.AsType[*table.DecodeError](err); !ok || string(e.Key) != key {
		t.Errorf("got %v, want a DecodeError for %q", err, key)
	}
}

func wantValue[K, V any](t *testing.T, tb *table.Table[K, V], key K, want V) {
	t.Helper()
	got, err := tb.Get(t.Context(), key)
	require.NoError(t, err)
	equal(t, "stored value", got, want)
}

func keysOf[K, V any](t *testing.T, rows iter.Seq2[table.Row[K, V], error]) (keys []K) {
	t.Helper()
	for row, err := range rows {
		require.NoError(t, err)
		keys = append(keys, row.Key)
	}
	return keys
}

func errorOf[T any](_ T, err error) error { return err }
