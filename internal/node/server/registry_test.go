package server

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/testing/require"
)

const timeout = time.Minute

// newRegistryOfTwo returns a registry for two views, and the list of views that it has released.
func newRegistryOfTwo() (*registry[string], *[]string) {
	var released []string
	return newRegistry(2, timeout, func(v string) { released = append(released, v) }), &released
}

func read(h *registry[string], id uint64) error { return h.read(id, func(string) error { return nil }) }

func TestIdleViewTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, released := newRegistryOfTwo()
		require.NoError(t, errors.Join(h.add(t.Context(), 1, "read"), h.add(t.Context(), 2, "unread")))

		for range 3 {
			time.Sleep(timeout * 2 / 3)
			require.NoError(t, read(h, 1))
		}
		if !slices.Equal(*released, []string{"unread"}) || !errors.Is(read(h, 2), errs.ErrViewLost) {
			t.Errorf(`got the released views %q and the read error %v, want only "unread", and ErrViewLost`,
				*released, read(h, 2))
		}

		// A view does not expire during a read.
		_ = h.read(1, func(string) error {
			time.Sleep(3 * timeout)
			if len(*released) != 1 {
				t.Errorf("during a read: got the released views %q, want only the unread one", *released)
			}
			return nil
		})

		time.Sleep(timeout + time.Second)
		synctest.Wait() // for the timer's goroutine, which releases the view
		if !slices.Equal(*released, []string{"unread", "read"}) || h.hasOpen() {
			t.Errorf(`got the released views %q, open views: %v; want "unread" and "read", and none open`,
				*released, h.hasOpen())
		}

		// Closing an expired view does not release it again.
		h.close(1)
		if err := read(h, 1); !errors.Is(err, errUnknown) || len(*released) != 2 {
			t.Errorf("after close: got %v and the released views %q, want errUnknown and still 2 views", err, *released)
		}
	})
}

func TestRegistryIsLimited(t *testing.T) {
	h, released := newRegistryOfTwo()
	gaveUp, cancel := context.WithCancel(t.Context())
	cancel()
	for _, test := range []struct {
		ctx  context.Context
		id   uint64
		want error
	}{
		{gaveUp, 1, context.Canceled},
		{t.Context(), 1, nil},
		{t.Context(), 1, errDuplicate},
		{t.Context(), 2, nil},
		{t.Context(), 3, errFull},
	} {
		if err := h.add(test.ctx, test.id, "view"); !errors.Is(err, test.want) {
			t.Errorf("view %d: %v, want %v", test.id, err, test.want)
		}
	}
	h.close(1)
	h.closeAll()
	if len(*released) != 2 || h.hasOpen() {
		t.Errorf("got the released views %q, open views: %v; want 2, and none open", *released, h.hasOpen())
	}
	if err := h.add(t.Context(), 1, "late"); !errors.Is(err, errFull) {
		t.Errorf("a view after closeAll: got %v, want errFull", err)
	}
}

// A full registry evicts an abandoned view, but no view that is in use.
func TestRegistryEvictsIdleView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, released := newRegistryOfTwo()
		require.NoError(t, errors.Join(h.add(t.Context(), 1, "left"), h.add(t.Context(), 2, "used")))
		h.evictIdle(time.Second)
		time.Sleep(2 * time.Second)
		if len(*released) > 0 {
			t.Fatalf("released at once: %q, want none", *released)
		}
		_ = h.read(2, func(string) error {
			h.evictIdle(time.Second)
			h.evictIdle(time.Second) // no longer full
			return h.add(t.Context(), 3, "new")
		})
		h.evictIdle(time.Second)
		if !slices.Equal(*released, []string{"left"}) || read(h, 3) != nil {
			t.Errorf(`got the released views %q, want only "left", and view 3 still readable`, *released)
		}
		h.closeAll()
	})
}
