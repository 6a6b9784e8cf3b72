package console

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/outbox"
)

// The page counts mirrors, links, outboxes and leases, if there are any.
func TestAddonSummary(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		db, ctx := c.Node(0).DB(), t.Context()
		if got := addonSummary(ctx, c.Node(0)); len(got) > 0 {
			t.Errorf("a new cluster has %q, want none", got)
		}

		must := func(err error) {
			t.Helper()
			require.NoError(t, err)
		}
		// stored, but not running
		must(mirror.Add(ctx, db, mirror.Stored{Name: "archive", Nodes: c.Addrs, Prefix: []byte("a/")}))
		must(link.SetPartner(ctx, db, link.Partner{Name: "<b>shop</b>", Nodes: c.Addrs, Prefix: []byte("b/")}))

		b, err := outbox.Open(t.TempDir(), func(context.Context) (*skiff.DB, error) { return c.Node(0).DB(), nil },
			outbox.Options{Prefix: []byte("c/")})
		must(err)
		_, err = b.Put(ctx, []byte("event"))
		must(err)
		must(b.Flush(ctx))
		must(b.Close())

		_, err = db.Leases().Grant(ctx, time.Minute)
		must(err)

		want := [][2]string{
			{"mirrors: 1", "1 behind, see skiff mirror status"},
			{"links: 1", "1 behind, see skiff link status"},
			{"outboxes: 1", "0 events pending"},
			{"leases: 1", ""},
		}
		if got := addonSummary(ctx, c.Node(0)); !slices.Equal(got, want) {
			t.Errorf("got  %q\nwant %q", got, want)
		}
	})
}
