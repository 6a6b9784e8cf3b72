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

// A link is up to date only if it runs, and has merged all recent changes in both directions.
func TestLinkProblem(t *testing.T) {
	now := time.Now()
	for _, test := range []struct {
		name   string
		change func(*link.PartnerStatus)
		want   string
	}{
		{name: "healthy", change: func(*link.PartnerStatus) {}, want: ""},
		{name: "paused", change: func(p *link.PartnerStatus) { p.Paused = true }, want: "paused"},
		{name: "first copy", change: func(p *link.PartnerStatus) { p.Status.A.Current = time.Time{} }, want: "behind"},
		{name: "receives late", change: func(p *link.PartnerStatus) { p.Status.B.Current = now.Add(-time.Hour) }, want: "behind"},
		{name: "refusal", change: func(p *link.PartnerStatus) { p.Status.Refused = 1 }, want: "with refused keys"},
	} {
		p := link.PartnerStatus{At: now, Status: link.Status{A: link.Progress{Current: now}, B: link.Progress{Current: now}}}
		test.change(&p)
		if got := linkProblem(p); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestMirrorsThatDoNotCopyAreNotUpToDate(t *testing.T) {
	mirrors := []mirror.Status{{Current: time.Now()}, {Paused: true}, {Paused: true}, {Promoted: true}}
	got := appendReplication(nil, "mirrors", "skiff mirror status", mirrors, mirrorProblem)
	if want := [][2]string{{"mirrors: 4", "2 paused, 1 promoted, see skiff mirror status"}}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A node that is not ready does not read the add-ons, so it must not repeat their old status.
func TestNoAddonsWhileNotReady(t *testing.T) {
	s := three()
	o := newObserver(func(context.Context) situation { return *s })
	o.pollAddons = func(context.Context) [][2]string { return [][2]string{{"mirrors: 1", "up to date"}} }

	for _, ready := range []bool{true, false, true} {
		s.self.Ready = ready
		if got := o.currentView(t.Context(), alwaysPoll).Also; (got != nil) != ready {
			t.Errorf("ready %v: got %q, want a line only while the node is ready", ready, got)
		}
	}
}
