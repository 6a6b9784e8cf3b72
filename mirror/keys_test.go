package mirror_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// A key that equals the prefix becomes the empty key.
func TestEmptyKey(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a/", "1", "a/1", "2", "a/2", "")
		o := mirror.Options{Prefix: []byte("a/"), Into: []byte{}}
		require.NoError(p.t, p.once(o))
		want := map[string]string{"": "1", "1": "2", "2": ""}
		p.wantTarget(want)

		o.Compare = true
		require.NoError(p.t, p.once(o))

		p.put(p.source, "a/", "new")
		require.NoError(p.t, p.once(o))
		want[""] = "new"
		p.wantTarget(want)
	})
}

// By default, a mirror overwrites neither values that no mirror wrote, nor values from another
// source.
func TestOtherValues(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.target, "a", "precious")
		p.put(p.source, "a", "1")

		var d *mirror.DifferenceError
		if err := p.once(mirror.Options{}); !errors.As(err, &d) || !d.Foreign || d.Changes != 1 {
			p.t.Errorf("a value that no mirror wrote: got %v, want a DifferenceError with one foreign change", err)
		}
		p.wantTarget(map[string]string{"a": "precious"})

		p.put(p.target, "a", "still writable")
		require.NoError(p.t, p.once(mirror.Options{OnDifference: mirror.Replace}))
		p.wantTarget(map[string]string{"a": "1"})

		p.source = skifftest.New(p.t, 1).Client()
		p.put(p.source, "a", "of another cluster")
		if err := p.once(mirror.Options{}); !errors.As(err, &d) || d.Changes != 1 {
			p.t.Errorf("another source: got %v, want a DifferenceError with one change", err)
		}
		p.wantTarget(map[string]string{"a": "1"})
	})
}

// Keys that Merge has kept survive a later run without Merge.
func TestMergedKeysAreKept(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.target, "precious", "")
		for i := range 30 {
			p.put(p.source, fmt.Sprint(i), "")
		}
		require.NoError(p.t, p.once(mirror.Options{OnDifference: mirror.Merge}))

		var d *mirror.DifferenceError
		if err := p.once(mirror.Options{Compare: true}); !errors.As(err, &d) || !d.Foreign || d.Deletes != 1 {
			p.t.Errorf("a comparison: got %v, want a DifferenceError with one foreign deletion", err)
		}

		require.NoError(p.t, p.once(mirror.Options{})) // resumes without a comparison
		if _, err := p.target.Get([]byte("precious"), nil); err != nil {
			p.t.Error(err)
		}

		require.NoError(p.t, p.once(mirror.Options{OnDifference: mirror.Replace}))
		if _, err := p.target.Get([]byte("precious"), nil); err != leveldb.ErrNotFound {
			p.t.Errorf("got %v, want ErrNotFound", err)
		}
	})
}

// Every write that the source accepts can be copied under a longer prefix, even with tiny keys and
// limits.
func TestSizes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		small := skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.MaxBatchSize, o.MaxValueSize, o.MaxKeySize = 256<<10, 256<<10, 100
		})
		p := &pair{
			t:      t,
			ctx:    t.Context(),
			source: skifftest.New(t, 1, small).Client(),
			target: skifftest.New(t, 1, small).Client(),
		}
		fill := func() {
			b := new(leveldb.Batch)
			for i := range 10_000 { // each takes 16 bytes more
				b.Put(fmt.Appendf(nil, "%04d", i), nil)
			}
			require.NoError(t, p.source.Write(b, nil))
			p.put(p.source, strings.Repeat("k", 100), "long")
			p.put(p.source, "large", string(make([]byte, 255<<10)))
		}

		fill()
		o := mirror.Options{Into: []byte("office/berlin/sales/2026/")}
		require.NoError(t, p.once(o))

		fill()
		require.NoError(t, p.once(o))
		p.wantSame(string(o.Into))

		o.Into = bytes.Repeat([]byte("x"), 1100)
		if err := p.once(o); !errors.Is(err, skiff.ErrTooLarge) || !strings.Contains(err.Error(), "MaxKeySize") {
			t.Errorf("a prefix that is too long: got %v, want ErrTooLarge with 'MaxKeySize'", err)
		}
	})
}

func TestWrongInput(t *testing.T) {
	run(t, 1, func(p *pair) {
		db, err := leveldb.Open(storage.NewMemStorage(), nil)
		require.NoError(p.t, err)
		defer time.Sleep(time.Minute) // a goleveldb goroutine briefly outlives Close
		defer db.Close()

		target := mirror.LevelDB(db)
		p.put(p.source, "a", "1")
		require.NoError(p.t, mirror.Run(p.ctx, p.source, target, mirror.Options{Once: true}))

		p.put(p.source, "\x00skiff/mirror/", "not a record")
		if err := mirror.Run(p.ctx, p.source, target, mirror.Options{Once: true}); err == nil ||
			!strings.Contains(err.Error(), "records of mirrors") {
			p.t.Errorf("a key of the source where the records are: got %v, want an error with 'records of mirrors'", err)
		}
		if _, err := mirror.Statuses(p.ctx, target); err != nil {
			p.t.Error(err)
		}

		for _, o := range []mirror.Options{
			{Exclude: [][]byte{{}}},
			{Prefix: []byte("a"), Exclude: [][]byte{[]byte("a")}},
			{Prefix: []byte("a"), Exclude: [][]byte{[]byte("b")}},
		} {
			if err := p.once(o); err == nil {
				p.t.Errorf("invalid options %+v were accepted", o)
			}
		}
	})
}

// A mirror can have more exclusions than a watch can have ranges.
func TestManyExclusions(t *testing.T) {
	run(t, 1, func(p *pair) {
		o := mirror.Options{}
		for i := range 100 {
			o.Exclude = append(o.Exclude, fmt.Appendf(nil, "tmp%02d/", i))
		}

		p.put(p.source, "a", "1", "tmp50/x", "1")
		require.NoError(p.t, p.once(o))

		p.put(p.source, "a", "2", "tmp51/x", "1")
		require.NoError(p.t, p.once(o))
		p.wantTarget(map[string]string{"a": "2"})
	})
}
