package outbox

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// The cluster is rolled back after it has acknowledged two events.
func TestOutboxCountsWhatTheClusterHasLost(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, test := range map[string]struct {
		before  []string // the events that survive
		reopen  bool
		idleRun bool // a run without events precedes the rollback
	}{
		"while open":                {before: []string{"kept"}},
		"while closed":              {before: []string{"kept"}, reopen: true},
		"with the whole position":   {},
		"with the position, closed": {reopen: true},
		"in an idle run":            {before: []string{"kept"}, idleRun: true},
		"after an idle run":         {before: []string{"kept"}, idleRun: true, reopen: true},
		"with the position, idle":   {idleRun: true, reopen: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, c *skifftest.Cluster) {
				var log strings.Builder
				p, o := newPlace(t, c), Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}
				c.CopyDisk(0)
				b := p.open(o)
				if test.before != nil {
					put(t, b, test.before...)
					flushed(t, b)
					c.CopyDisk(0)
				}
				put(t, b, "lost", "lost")
				flushed(t, b)

				if test.idleRun {
					closed(t, b)
					b = p.open(o)
					time.Sleep(time.Minute)
				}
				if test.reopen {
					closed(t, b)
				}
				c.Kill(0)
				c.PutBackDisk(0)
				c.Restart(0)
				if test.reopen {
					b = p.open(o)
				}

				for range 2 { // the loss counts once
					put(t, b, "later")
					flushed(t, b)
					closed(t, b)
					if lost := b.Status().Lost; lost != 2 {
						t.Errorf("%d events count as lost, want 2", lost)
					}
					b = p.open(o)
				}
				closed(t, b)

				if got, want := arrived(t, c.DB(0), ""), strings.Join(append(test.before, "later later"), " "); got != want {
					t.Errorf("the cluster has %q, want %q", got, want)
				}
				if got := log.String(); strings.Count(got, "events are lost") != 1 || strings.Contains(got, "cloned") {
					t.Errorf("got the log %q, want one loss, and no clone", got)
				}
			})
		})
	}
}

func TestExpiredPositionIsNoLoss(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		connect := func(context.Context) (*skiff.DB, error) { return c.Node(0).DB().WithTTL(time.Minute), nil }
		for range 2 {
			b, err := open("here", p.files, connect, Options{})
			require.NoError(t, err)
			put(t, b, "e")
			flushed(t, b)
			closed(t, b)
			if lost := b.Status().Lost; lost != 0 {
				t.Errorf("%d events count as lost, want 0", lost)
			}
			time.Sleep(3 * time.Minute)
		}
	})
}

// A run whose handle has a TTL closes the permanent position of the previous run.
func TestExpiryOfAClosedPositionIsNoLoss(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		b := p.open(Options{})
		put(t, b, "e")
		flushed(t, b)
		closed(t, b)

		connect := func(context.Context) (*skiff.DB, error) { return c.Node(0).DB().WithTTL(time.Minute), nil }
		b, err := open("here", p.files, connect, Options{})
		require.NoError(t, err)
		time.Sleep(5 * time.Minute)
		closed(t, b)
		if lost := b.Status().Lost; lost != 0 {
			t.Errorf("%d events count as lost, want 0", lost)
		}
	})
}

// A failed read says nothing about the position's TTL. Clearing KeptUntil would hide a later loss.
func TestReceiptSurvivesAFailedRead(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		b := newPlace(t, c).open(Options{})
		defer closed(t, b)
		put(t, b, "e")
		flushed(t, b)
		want := b.spool.lastReceipt().KeptUntil

		d := &delivery{Outbox: b, db: c.DB(0)}
		d.part, _ = b.spool.firstPart()
		c.Kill(0)
		err := d.noteClosedPosition(t.Context())

		if got := b.spool.lastReceipt().KeptUntil; err == nil || got != want || want == 0 {
			t.Errorf("got %v and KeptUntil %d, want an error and the earlier time, %d", err, got, want)
		}
	})
}
