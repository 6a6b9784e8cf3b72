package released_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/outbox"
)

// An outbox delivers each event exactly once, under the key that Put has returned.
func checkOutbox(t *testing.T, s *sample) {
	ctx, node, keys := clustertest.Context(t), s.start(t, "node"), fact[[]string](t, s, "keys")
	db := node.DB()

	// A consumer removes the delivered events, so a second delivery would show.
	clustertest.WantPairs(t, db, nil, keys[0]+"=1", keys[1]+"=2")
	require.NoError(t, errors.Join(db.Delete([]byte(keys[0]), nil), db.Delete([]byte(keys[1]), nil)))

	// The prefix is stored in the outbox.
	connect := func(context.Context) (*skiff.DB, error) { return node.DB(), nil }
	box, err := outbox.Open(s.path("outbox"), connect, outbox.Options{})
	require.NoError(t, err)
	defer func() { require.NoError(t, box.Close()) }()

	key, err := box.Put(ctx, []byte("5"))
	require.NoError(t, err)
	require.NoError(t, box.Flush(ctx))
	clustertest.WantPairs(t, db, util.BytesPrefix([]byte("event/")), keys[2]+"=3", keys[3]+"=4", string(key)+"=5")
	wantEqual(t, "pending events", box.Pending(), 0)
}

// A mirror into a local goleveldb resumes, and copies only the changes since its last run.
func checkMirrorDir(t *testing.T, s *sample) {
	local, err := leveldb.OpenFile(s.path("copy"), nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, local.Close()) }()

	var last mirror.Status
	source := s.start(t, "node").DB()
	require.NoError(t, mirror.Run(clustertest.Context(t), source, mirror.LevelDB(local), mirror.Options{
		Prefix: []byte("price/"),
		Once:   true,
		OnProgress: func(status mirror.Status) {
			wantEqual(t, "the mirror starts over", status.Copying, false)
			last = status
		},
	}))

	wantEqual(t, "keys that were copied now", last.Keys, 2)
	clustertest.WantPairs(t, local, util.BytesPrefix([]byte("price/")), "price/changed=after", "price/same=before")
}

// The target of a stored mirror resumes it, with its source, prefixes and exclusion.
func checkStoredMirror(t *testing.T, s *sample) {
	source, target := s.start(t, "source"), s.start(t, "target")
	db := target.DB()
	wantError(t, "write to the copy", db.Put([]byte("copy/other"), nil, nil), skiff.ErrReadOnly)

	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() {
		served <- mirror.Serve(ctx, target, func(_ context.Context, nodes []string) (*skiff.DB, error) {
			return source.DB(), differ("addresses of the source", nodes, []string{source.Address()})
		}, clustertest.Logger())
	}()
	defer func() {
		stop()
		<-served
	}()

	clustertest.Until(t, "the last change is copied", func() bool {
		value, _ := db.Get([]byte("copy/changed"), nil)
		return string(value) == "after"
	})
	clustertest.WantPairs(t, db, nil, "copy/changed=after", "copy/same=before")
}

// A link merges the concurrent changes of a counter and a set, and a new addition counts once.
func checkCRDTs(t *testing.T, s *sample) {
	ctx, a, b := clustertest.Context(t), s.start(t, "a").DB(), s.start(t, "b").DB()

	_, err := link.Add(ctx, a, []byte("counter/visits"), 1000)
	require.NoError(t, err)
	require.NoError(t, link.Sync(ctx, a, b, link.Options{Prefix: []byte("counter/"), Resolve: link.Counters}))
	require.NoError(t, link.Sync(ctx, a, b, link.Options{Prefix: []byte("set/"), Resolve: link.Sets}))

	for _, db := range []*skiff.DB{a, b} {
		values, err := db.GetMany(ctx, []byte("counter/visits"), []byte("set/tags"), []byte("note"))
		require.NoError(t, err)
		sum, sumErr := link.Sum(values[0])
		elements, elementsErr := link.Elements(values[1])
		require.NoError(t, errors.Join(sumErr, elementsErr))

		wantEqual(t, "sum", sum, 1111)
		wantEqual(t, "elements", elements, []string{"added", "kept"})

		siblings := link.Values(values[2])
		slices.SortFunc(siblings, bytes.Compare)
		wantEqual(t, "values of the conflict", siblings, [][]byte{[]byte("first"), []byte("second")})
	}
}
