package outbox

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// A closed outbox that reopened its directory would take the events of a later Open for failed
// Puts, and remove them.
func TestClosedOutboxLeavesItsDirectoryAlone(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		var opens atomic.Int64
		stale, err := open("here", func() (storage.Files, error) {
			opens.Add(1)
			return p.files()
		}, p.connect, Options{})
		require.NoError(t, err)
		put(t, stale, "a")
		closed(t, stale)

		later := p.open(Options{})
		put(t, later, "b", "c")
		closed(t, later)

		clustertest.CallEachMethod(t, stale)
		if got := opens.Load(); got != 1 {
			t.Fatalf("the directory was opened %d times, want once", got)
		}

		p.offline.Store(false)
		last := p.open(Options{})
		defer closed(t, last)
		flushed(t, last)
		if got := arrived(t, c.DB(0), ""); got != "a b c" {
			t.Errorf("got the events %q, want a b c", got)
		}
	})
}

func TestResultsOfClosedOutbox(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		b := p.open(Options{})
		put(t, b, "a")
		closed(t, b)

		for name, call := range map[string]func(context.Context) error{
			"Put":    func(ctx context.Context) error { _, err := b.Put(ctx, nil); return err },
			"PutAll": func(ctx context.Context) error { _, err := b.PutAll(ctx, nil, nil); return err },
			"Flush":  b.Flush,
			"Close":  func(context.Context) error { return b.Close() },
		} {
			if err := call(t.Context()); !errors.Is(err, ErrClosed) {
				t.Errorf("%s: got %v, want ErrClosed", name, err)
			}
		}

		if s := b.Status(); s.Pending != 1 || !s.Oldest.IsZero() || b.Pending() != 1 {
			t.Errorf("got %+v and Pending %d, want 1 pending event without a time", s, b.Pending())
		}
	})
}

func TestCallsDuringCloseLeaveTheDirectoryFree(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		b := p.open(Options{})
		put(t, b, "a")
		clustertest.CallEachMethodDuring(t, b, func() { b.Close() })

		later := p.open(Options{})
		defer closed(t, later)
		if got, want := later.Pending(), b.Pending(); got != want {
			t.Errorf("got %d pending events, want %d", got, want)
		}
	})
}
