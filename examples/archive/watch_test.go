package main

import (
	"errors"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The watches of some clusters can update cursors while other watches are starting. The race
// detector checks that this is safe.
func TestWatchMovesCursors(t *testing.T) {
	c := clustertest.New(t, 1, clustertest.InMemory)
	a := &archive{clusters: []*cluster{{name: "north", connected: make(chan struct{}), db: c.Node(0).DB()}}}
	close(a.clusters[0].connected)
	for range 100 { // unreachable clusters
		a.clusters = append(a.clusters, &cluster{name: "far", connected: make(chan struct{})})
	}

	put := func() error {
		_, err := a.clusters[0].db.PutIfAbsent(t.Context(), newKey(), []byte(`"v"`))
		return err
	}
	require.NoError(t, put())

	cursors, seen, enough := map[string]skiff.Cursor{}, 0, errors.New("enough")
	err := a.watch(t.Context(), cursors, func(event) error {
		if seen++; seen == 2 {
			return enough
		}
		return put()
	})
	if !errors.Is(err, enough) || len(cursors) != 1 {
		t.Errorf("watch: got %v and cursors %v, want the callback's error and one cursor", err, cursors)
	}
}
