package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// pair is a source and a target cluster.
type pair struct {
	t        *testing.T
	ctx      context.Context
	from, to *skifftest.Cluster
	source   *skiff.DB
	target   *skiff.DB
}

func run(t *testing.T, nodes int, test func(p *pair)) {
	t.Parallel()
	runSerially(t, nodes, test)
}

func runSerially(t *testing.T, nodes int, test func(p *pair)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		p := &pair{t: t, ctx: ctx, from: skifftest.New(t, nodes), to: skifftest.New(t, nodes)}
		p.source, p.target = p.from.Client(), p.to.Client()
		test(p)
	})
}

func (p *pair) put(db *skiff.DB, keysAndValues ...string) {
	p.t.Helper()
	for i := 0; i < len(keysAndValues); i += 2 {
		require.NoError(p.t, db.WithContext(p.ctx).Put([]byte(keysAndValues[i]), []byte(keysAndValues[i+1]), nil))
	}
}

// once runs a mirror until it has caught up.
func (p *pair) once(o mirror.Options) error {
	o.Once = true
	return mirror.Run(p.ctx, p.source, mirror.Cluster(p.target), o)
}

// start runs a mirror until stop is called, which returns its error.
func (p *pair) start(o mirror.Options) (stop func() error) {
	ctx, cancel := context.WithCancel(p.ctx)
	ended := make(chan error, 1)
	go func() { ended <- mirror.Run(ctx, p.source, mirror.Cluster(p.target), o) }()
	return func() error {
		cancel()
		return <-ended
	}
}

func pairsOf(t testing.TB, it iterator.Iterator) map[string]string {
	t.Helper()
	defer it.Release()
	pairs := map[string]string{}
	for it.Next() {
		pairs[string(it.Key())] = string(it.Value())
	}
	require.NoError(t, it.Error())
	return pairs
}

func (p *pair) wantTarget(want map[string]string) {
	p.t.Helper()
	if got := pairsOf(p.t, p.target.NewIterator(nil, nil)); !maps.Equal(got, want) {
		p.t.Errorf("the target has %q, want %q", got, want)
	}
}

// wantSame waits until the copy equals the source.
func (p *pair) wantSame(into string) {
	p.t.Helper()
	for range 1000 {
		r, err := mirror.Verify(p.ctx, p.source, mirror.Cluster(p.target), mirror.Options{Into: []byte(into)})
		if err == nil && r.Wrong+r.Extra+r.Changing == 0 {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}

	r, err := mirror.Verify(p.ctx, p.source, mirror.Cluster(p.target), mirror.Options{Into: []byte(into)})
	p.t.Fatalf("the copy differs: %+v, %v", r, err)
}

func TestMirror(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a/1", "1", "a/2", "2", "b", "x")
		p.put(p.target, "own", "kept")
		o := mirror.Options{Prefix: []byte("a/"), Into: []byte("copy/")}
		require.NoError(t, p.once(o))
		p.wantTarget(map[string]string{"own": "kept", "copy/1": "1", "copy/2": "2"})

		p.put(p.source, "a/1", "new", "a/3", "3")
		require.NoError(t, p.source.Delete([]byte("a/2"), nil))
		require.NoError(t, p.once(o))
		p.wantTarget(map[string]string{"own": "kept", "copy/1": "new", "copy/3": "3"})

		if err := p.target.Put([]byte("copy/1"), nil, nil); !errors.Is(err, skiff.ErrReadOnly) {
			t.Errorf("a client's write to the replica: got %v, want ErrReadOnly", err)
		}

		statuses, err := mirror.Statuses(p.ctx, mirror.Cluster(p.target))
		if err != nil || len(statuses) != 1 {
			t.Errorf("got %+v, %v, want one mirror", statuses, err)
		} else if s := statuses[0]; string(s.Into) != "copy/" || s.Copying || s.Version == 0 {
			t.Errorf("the status is %+v, want a mirror into copy/, past its initial snapshot", s)
		}
	})
}

// A mirror starts although both sides lose a node, whichever of its first requests that hits.
func TestNodesFailDuringStart(t *testing.T) {
	testmode.OnlyFull(t)
	for after := time.Millisecond / 2; after < 80*time.Millisecond; after += 2 * time.Millisecond {
		t.Run(after.String(), func(t *testing.T) {
			run(t, 3, func(p *pair) {
				p.put(p.source, "k", "v")
				p.put(p.target, "own", "v")
				p.from.SetLinks(skifftest.Link{Delay: time.Millisecond})
				p.to.SetLinks(skifftest.Link{Delay: time.Millisecond})

				result := make(chan error)
				go func() { result <- p.once(mirror.Options{Into: []byte("copy/")}) }()
				time.Sleep(after)
				p.from.Kill(p.from.Leader())
				p.to.Kill(p.to.Leader())

				require.NoError(p.t, <-result)
			})
		})
	}
}

// A running mirror follows its source through failures on both sides.
func TestFollow(t *testing.T) {
	run(t, 3, func(p *pair) {
		stop := p.start(mirror.Options{})
		for i := range 200 {
			p.put(p.source, fmt.Sprint(i%50), fmt.Sprint(i))
			switch i {
			case 20:
				p.from.Kill(p.from.Leader())
			case 60:
				p.to.Kill(p.to.Leader())
			case 100:
				for _, c := range []*skifftest.Cluster{p.from, p.to} {
					for _, n := range c.Members() {
						if c.Node(n) == nil {
							c.Restart(n)
						}
					}
				}
			case 150:
				leader := p.from.Leader()
				p.from.Partition([]int{leader},
					slices.DeleteFunc(p.from.Members(), func(n int) bool { return n == leader }))
			case 180:
				p.from.Heal()
			}
		}

		p.wantSame("")
		if err := stop(); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
	})
}

// Promote makes the copy writable, and stops its mirror.
func TestPromote(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a", "1")
		o := mirror.Options{}
		require.NoError(t, p.once(o))
		stop := p.start(o)
		p.put(p.source, "a", "2")
		time.Sleep(time.Second)

		require.NoError(t, mirror.Promote(p.ctx, mirror.Cluster(p.target), nil, false))
		p.put(p.target, "a", "promoted")
		p.put(p.source, "a", "3")
		time.Sleep(time.Second)
		p.wantTarget(map[string]string{"a": "promoted"})
		if err := stop(); !errors.Is(err, mirror.ErrPromoted) {
			t.Errorf("the mirror that ran: got %v, want mirror.ErrPromoted", err)
		}
		if err := p.once(o); !errors.Is(err, mirror.ErrPromoted) {
			t.Errorf("another run: got %v, want mirror.ErrPromoted", err)
		}

		p.put(p.target, "b", "promoted")
		o.OnDifference = mirror.Replace
		require.NoError(t, p.once(o))
		p.wantTarget(map[string]string{"a": "3"})

		if err := mirror.Promote(
			p.ctx, mirror.Cluster(p.target), []byte("other"), false,
		); !errors.Is(err, mirror.ErrNoMirror) {
			t.Errorf("got %v, want ErrNoMirror", err)
		}
	})
}

// The last process that starts a mirror takes it over, and the others stop.
func TestTakenOver(t *testing.T) {
	run(t, 1, func(p *pair) {
		first := p.start(mirror.Options{})
		time.Sleep(time.Second)
		second := p.start(mirror.Options{})
		time.Sleep(time.Second)

		p.put(p.source, "a", "1")
		time.Sleep(time.Second)
		p.wantTarget(map[string]string{"a": "1"})

		if err := first(); !errors.Is(err, mirror.ErrTakenOver) {
			t.Errorf("got %v, want ErrTakenOver", err)
		}
		if err := second(); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
	})
}

// By default, a mirror deletes neither data that no mirror wrote, nor a large fraction of the copy.
func TestLargeDeletions(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.target, "precious", "1", "b", "old")
		p.put(p.source, "a", "1", "b", "2")
		difference := func(err error, foreign bool, deletes int64) {
			t.Helper()
			d, ok := errors.AsType[*mirror.DifferenceError](err)
			if !ok || d.Foreign != foreign || d.Deletes != deletes {
				t.Fatalf("got %+v, %v, want a DifferenceError with Foreign = %v and Deletes = %v",
					d, err, foreign, deletes)
			}
		}

		difference(p.once(mirror.Options{}), true, 1)
		p.wantTarget(map[string]string{"precious": "1", "b": "old"})
		p.put(p.target, "still", "writable")
		require.NoError(t, p.target.Delete([]byte("still"), nil))

		require.NoError(t, p.once(mirror.Options{OnDifference: mirror.Merge}))
		p.wantTarget(map[string]string{"precious": "1", "a": "1", "b": "2"})
		difference(p.once(mirror.Options{Compare: true}), true, 1)
		require.NoError(t, p.once(mirror.Options{OnDifference: mirror.Replace, Compare: true}))
		p.wantTarget(map[string]string{"a": "1", "b": "2"})

		// The source is now an empty cluster, as after a reinstallation.
		p.source = skifftest.New(p.t, 1).Client()
		difference(p.once(mirror.Options{}), false, 2)
		p.wantTarget(map[string]string{"a": "1", "b": "2"})
		p.put(p.source, "a", "1", "b", "3")
		difference(p.once(mirror.Options{}), false, 0) // half of the keys would be overwritten
		require.NoError(t, p.onceConfirmed(mirror.Options{OnDifference: mirror.Replace}))
		p.wantTarget(map[string]string{"a": "1", "b": "3"})
	})
}

// Mirrors with overlapping target ranges, and replication cycles, are refused.
func TestOverlap(t *testing.T) {
	run(t, 1, func(p *pair) {
		third := skifftest.New(p.t, 1).Client()
		copyTo := func(from, to *skiff.DB, prefix, into string) error {
			return mirror.Run(p.ctx, from, mirror.Cluster(to), mirror.Options{
				Prefix: []byte(prefix),
				Into:   []byte(into),
				Once:   true,
			})
		}

		require.NoError(t, copyTo(p.source, p.target, "a/", "from/source/"))
		require.NoError(t, copyTo(third, p.target, "a/", "from/third/"))
		require.NoError(t, copyTo(p.target, third, "from/source/", "again/"))
		require.NoError(t, copyTo(p.target, p.target, "from/third/", "local/"))

		for name, err := range map[string]error{
			"the same target":          copyTo(third, p.target, "", "from/"),
			"a part of the target":     copyTo(third, p.target, "", "from/source/b/"),
			"back":                     copyTo(p.target, p.source, "from/source/", "a/"),
			"back by a third cluster":  copyTo(third, p.source, "again/", "a/b"),
			"into itself":              copyTo(p.source, p.source, "x/", "x/y/"),
			"all of a cluster to back": copyTo(p.target, third, "", "a/"),
		} {
			if !errors.Is(err, mirror.ErrOverlap) {
				t.Errorf("%s: got %v, want mirror.ErrOverlap", name, err)
			}
		}
		p.wantTarget(map[string]string{})
	})
}

func TestMapAndExclude(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "user/1", "ann,1984", "user/2", "bob,1990", "user/tmp/x", "y", "user/3", "secret")
		o := mirror.Options{
			Prefix:  []byte("user/"),
			Into:    []byte{},
			Exclude: [][]byte{[]byte("user/tmp/")},
			MapKey:  func(key []byte) []byte { return append([]byte("name/"), key...) },
			MapValue: func(_, value []byte) []byte {
				if string(value) == "secret" {
					return nil
				}
				name, _, _ := strings.Cut(string(value), ",")
				return []byte(name)
			},
		}

		require.NoError(t, p.once(o))
		p.wantTarget(map[string]string{"name/1": "ann", "name/2": "bob"})

		p.put(p.source, "user/2", "secret", "user/3", "eve,2000", "user/tmp/z", "y")
		require.NoError(t, p.once(o))
		p.wantTarget(map[string]string{"name/1": "ann", "name/3": "eve"})

		require.NoError(t, p.source.Delete([]byte("user/1"), nil))
		o.Compare, o.MaxDeleted = true, 1
		require.NoError(t, p.once(o))
		p.wantTarget(map[string]string{"name/3": "eve"})

		o.MapKey = func([]byte) []byte { return []byte("same") }
		p.put(p.source, "user/4", "joe")
		if err := p.once(o); err == nil || !strings.Contains(err.Error(), `"user/3"`) {
			t.Errorf("two keys become one: got %v, want an error that names user/3", err)
		}
	})
}

func TestOnProgressOwnsItsStatus(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a/1", "1", "a/tmp", "2")
		require.NoError(p.t, p.once(mirror.Options{
			Prefix:  []byte("a/"),
			Into:    []byte("copy/"),
			Exclude: [][]byte{[]byte("a/tmp")},
			OnProgress: func(s mirror.Status) {
				for _, b := range append(s.Exclude, s.Prefix, s.Into) {
					clear(b)
				}
			},
		}))
		p.wantTarget(map[string]string{"copy/1": "1"})
	})
}

// Keys that are excluded later are deleted from the copy.
func TestExcludeLater(t *testing.T) {
	run(t, 1, func(p *pair) {
		for i := range 20 {
			p.put(p.source, fmt.Sprintf("a/%02d", i), "")
		}
		p.put(p.source, "b", "", "c", "1")
		require.NoError(t, p.once(mirror.Options{}))

		o := mirror.Options{Exclude: [][]byte{[]byte("b")}}
		if err := p.once(o); !errors.Is(err, mirror.ErrChanged) {
			t.Errorf("other exclusions by mistake: got %v, want mirror.ErrChanged", err)
		}

		o.Compare = true
		require.NoError(t, p.once(o))
		if got := pairsOf(t, p.target.NewIterator(nil, nil)); len(got) != 21 || got["c"] != "1" {
			t.Errorf("%d keys, want 21, with c=1", len(got))
		}

		if err := p.once(mirror.Options{Exclude: [][]byte{[]byte("a/"), []byte("b")}, Compare: true}); err == nil {
			t.Error("the mirror deleted most keys at once, want a refusal")
		}
	})
}

// After a pause that outlasts the source's history, both sides are compared, and only the
// differences are written.
func TestHistoryIsGone(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		from := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 20, 100*time.Millisecond, 10
		}))
		p := &pair{t: t, ctx: ctx, from: from, source: from.Client(), target: skifftest.New(t, 1).Client()}

		for i := range 10 {
			batch := new(leveldb.Batch)
			for j := range 1000 {
				batch.Put(fmt.Appendf(nil, "%02d%03d", i, j), make([]byte, 100))
			}
			require.NoError(t, p.source.Write(batch, nil))
		}
		require.NoError(t, p.once(mirror.Options{}))

		for i := range 100 {
			p.put(p.source, "05500", fmt.Sprint(i))
		}
		require.NoError(t, p.source.Delete([]byte("06000"), nil))
		time.Sleep(time.Second)

		var last mirror.Status
		require.NoError(t, p.once(mirror.Options{OnProgress: func(s mirror.Status) { last = s }}))
		if last.Keys == 0 || last.Keys > 100 {
			t.Errorf("%d keys were copied, want 1 to 100", last.Keys)
		}
		p.wantSame("")
	})
}

// The initial copy runs only once, even if the source compacts its history during the copy.
func TestHistoryIsShorterThanCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		from := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 20, 100*time.Millisecond, 10
		}))
		p := &pair{t: t, ctx: ctx, from: from, source: from.Client(), target: skifftest.New(t, 1).Client()}
		for i := range 10 {
			p.put(p.source, fmt.Sprint("old/", i), "v")
		}

		copies := 0
		o := mirror.Options{MapValue: func(key, value []byte) []byte {
			if string(key) == "old/0" {
				copies++
				for i := range 100 {
					p.put(p.source, fmt.Sprint("new/", i), fmt.Sprint(copies))
				}
				time.Sleep(time.Second)
			}
			return value
		}}

		stop := p.start(o)
		time.Sleep(time.Minute)
		p.wantSame("")
		if err := stop(); copies != 1 || !errors.Is(err, context.Canceled) {
			t.Errorf("got %d initial snapshots and %v, want 1 and context.Canceled", copies, err)
		}
	})
}

// A plain goleveldb can be a target. Other programs read it, and Verify finds what they write.
func TestLevelDB(t *testing.T) {
	run(t, 1, func(p *pair) {
		db, err := leveldb.Open(storage.NewMemStorage(), nil)
		require.NoError(t, err)
		defer time.Sleep(time.Minute) // a goleveldb goroutine briefly outlives Close
		defer db.Close()

		target := mirror.LevelDB(db)
		p.put(p.source, "a", "1", "b", "2")
		run := func() error {
			return mirror.Run(p.ctx, p.source, target, mirror.Options{Once: true})
		}

		require.NoError(t, run())
		p.put(p.source, "b", "3")
		require.NoError(t, run())
		if got := pairsOf(t, db.NewIterator(util.BytesPrefix([]byte("a")), nil)); got["a"] != "1" {
			t.Errorf("got %q, want a=1", got)
		}

		require.NoError(t, db.Put([]byte("b"), []byte("wrong"), nil))
		require.NoError(t, db.Put([]byte("c"), []byte("extra"), nil))
		r, err := mirror.Verify(p.ctx, p.source, target, mirror.Options{})
		if err != nil {
			t.Errorf("Verify: %v", err)
		} else if r.Wrong != 1 || r.Extra != 1 || r.Keys != 3 {
			t.Errorf("got %+v, want 3 keys, 1 wrong and 1 extra", r)
		}

		require.NoError(t, mirror.Promote(p.ctx, target, nil, false))
		if got, want := pairsOf(t, db.NewIterator(nil, nil)), (map[string]string{
			"a": "1",
			"b": "wrong",
			"c": "extra",
		}); !maps.Equal(got, want) {
			t.Errorf("after promote: got %q, want a=1, b=wrong and c=extra", got)
		}

		var differs *mirror.DifferenceError
		if err := run(); !errors.As(err, &differs) || differs.Deletes != 1 || differs.Changes != 1 {
			t.Errorf("got %v, want a DifferenceError with 1 delete and 1 change", err)
		}
	})
}

// After Promote, a mirror that still runs into a plain goleveldb stops, and writes nothing.
func TestPromoteRunningLevelDB(t *testing.T) {
	run(t, 1, func(p *pair) {
		db, err := leveldb.Open(storage.NewMemStorage(), nil)
		require.NoError(t, err)
		defer time.Sleep(time.Minute) // a goleveldb goroutine briefly outlives Close
		defer db.Close()

		target := mirror.LevelDB(db)
		p.put(p.source, "a", "1")
		copied, ended := make(chan struct{}), make(chan error)
		var once sync.Once
		go func() {
			ended <- mirror.Run(p.ctx, p.source, target, mirror.Options{OnProgress: func(s mirror.Status) {
				if !s.Copying && s.Version > 0 {
					once.Do(func() { close(copied) })
				}
			}})
		}()
		<-copied

		require.NoError(t, mirror.Promote(p.ctx, target, nil, false))
		p.put(p.source, "a", "2")
		if err := <-ended; !errors.Is(err, mirror.ErrPromoted) {
			t.Errorf("got %v, want ErrPromoted", err)
		}
		if got, want := pairsOf(t, db.NewIterator(nil, nil)), (map[string]string{"a": "1"}); !maps.Equal(got, want) {
			t.Errorf("got %q, want only a=1", got)
		}
	})
}

// Near reads its own writes from the copy.
func TestNear(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a/1", "1", "b/1", "x")
		db := mirror.DB(p.target, p.source, []byte("copy/"))
		want := func(key, value string) {
			t.Helper()
			if got, err := db.Get([]byte(key), nil); err != nil || string(got) != value {
				t.Errorf("%s: unexpected value %q or error %v", key, got, err)
			}
		}

		want("a/1", "1") // there is no copy yet

		stop := p.start(mirror.Options{Prefix: []byte("a/"), Into: []byte("copy/")})
		for i := range 50 {
			require.NoError(t, db.Put([]byte("a/2"), fmt.Append(nil, i), nil))
			want("a/2", fmt.Sprint(i))
		}
		p.wantSame("copy/")
		want("b/1", "x") // not mirrored
		if got, want := pairsOf(t, db.NewIterator(util.BytesPrefix([]byte("a/")), nil)), (map[string]string{
			"a/1": "1",
			"a/2": "49",
		}); !maps.Equal(got, want) {
			t.Errorf("got %q, want a/1=1 and a/2=49", got)
		}

		_ = stop()
		p.put(p.source, "a/1", "later")
		want("a/1", "1") // from the copy
		require.NoError(t, db.Put([]byte("a/1"), []byte("own"), nil))
		want("a/1", "own") // the mirror does not run, so this is from the source
	})
}
