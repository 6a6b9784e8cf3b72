package data_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// onNodeAndClient runs a test twice: with a node's DB and with a client's DB.
func onNodeAndClient(t *testing.T, test func(t *testing.T, db *skiff.DB)) {
	t.Parallel()
	for name, open := range map[string]func(c *clustertest.Cluster) *skiff.DB{
		"node":   func(c *clustertest.Cluster) *skiff.DB { return c.Node(0).DB() },
		"client": clustertest.Dial,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 1, clustertest.InMemory)
				db := open(c)
				defer db.Close()
				test(t, db)
			})
		})
	}
}

// pairsOf returns the pairs of an iterator, and releases it.
func pairsOf(t *testing.T, it iterator.Iterator) string {
	t.Helper()
	defer it.Release()
	var pairs []string
	for it.Next() {
		pairs = append(pairs, fmt.Sprintf("%s=%s", it.Key(), it.Value()))
	}
	if err := it.Error(); err != nil {
		t.Error(err)
	}
	return strings.Join(pairs, " ")
}

// TestKeySpacesAreSeparate checks that no method of one handle returns the keys of another key
// space.
func TestKeySpacesAreSeparate(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		// Names and keys that would collide if they were only concatenated.
		views := map[string]*skiff.DB{
			"users": db, "m": db.Extension("m"), "mi": db.Extension("mi"), "none": db.Extension(""), "high": db.Extension("\xff"),
			"a view of a view": db.Extension("m").Extension("irror"),
		}
		for name, view := range views {
			for _, key := range []string{"", "irror", "\xff"} {
				clustertest.MustPut(t, view, key, name)
			}
			clustertest.MustPut(t, view, "only "+name, strings.Repeat(name, 1000))
			if err := view.Delete([]byte("only "+name), nil); err != nil {
				t.Error(err)
			}
			clustertest.MustPut(t, view, "to "+name, "x")
		}

		for name, view := range views {
			want := fmt.Sprintf("=%s irror=%s to %s=x \xff=%s", name, name, name, name)
			snapshot, err := view.GetSnapshot()
			require.NoError(t, err)
			tr, err := view.OpenTransaction()
			require.NoError(t, err)

			for other := range views {
				mine := name == other
				if _, err := view.Get([]byte("to "+other), nil); (err == nil) != mine {
					t.Errorf("%s gets a key of %s: got %v, want success: %t", name, other, err, mine)
				}
				if has, err := snapshot.Has([]byte("to "+other), nil); has != mine || err != nil {
					t.Errorf("a snapshot of %s has a key of %s: got %t, %v, want %t", name, other, has, err, mine)
				}
				if has, err := tr.Has([]byte("to "+other), nil); has != mine || err != nil {
					t.Errorf("a transaction of %s has a key of %s: got %t, %v, want %t", name, other, has, err, mine)
				}
			}

			for how, it := range map[string]iterator.Iterator{
				"all": view.NewIterator(nil, nil), "open range": view.NewIterator(&util.Range{}, nil),
				"snapshot": snapshot.NewIterator(nil, nil), "transaction": tr.NewIterator(nil, nil),
			} {
				if got := pairsOf(t, it); got != want {
					t.Errorf("%s, %s: got %q, want %q", name, how, got, want)
				}
			}

			snapshot.Release()
			tr.Discard()
		}
	})
}

func TestSizeOfAndCompactRangeStayInKeySpace(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		mirror := db.Extension("mirror")
		for i := range 100 {
			clustertest.MustPut(t, mirror, fmt.Sprint(i), strings.Repeat(fmt.Sprint(i), 10000))
		}

		size := func(db *skiff.DB) int64 {
			sizes, err := db.SizeOf([]util.Range{{}})
			require.NoError(t, err)
			return sizes.Sum()
		}

		require.NoError(t, mirror.CompactRange(util.Range{}))
		if users, own := size(db), size(mirror); users != 0 || own == 0 {
			t.Errorf("users' keys take %d bytes and the extension's %d, want 0 and more than 0", users, own)
		}
	})
}

// TestAlso checks that a write to two key spaces is atomic, and needs the conditions on both.
func TestAlso(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx := clustertest.Context(t)
		mirror := db.Extension("mirror")
		k := []byte("k")
		batch := func(value string) *leveldb.Batch {
			b := new(leveldb.Batch)
			b.Put(k, []byte(value))
			return b
		}

		version, err := db.WriteIf(ctx, batch("user 1"), mirror.Also(batch("own 1"), skiff.IfAbsent(k)), skiff.IfAbsent(k))
		require.NoError(t, err)
		for _, view := range []*skiff.DB{db, mirror} {
			if _, v, err := view.GetVersioned(ctx, k); v != version || err != nil {
				t.Errorf("version %d, %v, want %d", v, err, version)
			}
		}

		for name, test := range map[string]struct {
			conditions []skiff.Condition
			says       string // text in the error; "" if it is applied
		}{
			"both hold": {
				[]skiff.Condition{skiff.IfValue(k, []byte("user 1")), mirror.Also(batch("own 2"), skiff.IfValue(k, []byte("own 1")))},
				"",
			},
			"that on the user's key does not": {
				[]skiff.Condition{skiff.IfValue(k, []byte("own 1")), mirror.Also(batch("own 2"), skiff.IfPresent(k))},
				`key "k" has another value`,
			},
			"that on the own key does not": {
				[]skiff.Condition{skiff.IfPresent(k), mirror.Also(batch("own 2"), skiff.IfVersion(k, 1))},
				`key "k" of extension "mirror" is not`,
			},
			"one without a batch does not": {
				[]skiff.Condition{mirror.Also(nil, skiff.IfAbsent(k))},
				`key "k" of extension "mirror" exists`,
			},
			"a part of a part does not": {[]skiff.Condition{mirror.Also(nil, db.Also(nil, skiff.IfAbsent(k)))}, `key "k" exists`},
		} {
			if _, err := db.WriteIf(ctx, batch("user 1"), mirror.Also(batch("own 1"))); err != nil {
				t.Fatal(err)
			}

			_, err := db.WriteIf(ctx, batch("user 2"), test.conditions...)
			applied := "2"
			if test.says != "" {
				applied = "1"
				if !errors.Is(err, skiff.ErrConflict) || !strings.Contains(err.Error(), test.says) {
					t.Errorf("%s: got %v, want a conflict that says %s", name, err, test.says)
				}
			} else if err != nil {
				t.Errorf("%s: %v", name, err)
			}

			clustertest.WantValue(t, db, "k", "user "+applied)
			clustertest.WantValue(t, mirror, "k", "own "+applied)
		}
	})
}

// TestConflictsStayInKeySpace checks that a transaction which has iterated over a range conflicts
// with writes in the same key space, but not with writes to the same keys in other key spaces.
func TestConflictsStayInKeySpace(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		views := []*skiff.DB{db, db.Extension("m"), db.Extension("mirror")}
		for i, read := range views {
			for j, written := range views {
				tr, err := read.OpenTransaction()
				require.NoError(t, err)
				pairsOf(t, tr.NewIterator(nil, nil))
				if _, err := tr.Get([]byte("k"), nil); err != nil && err != leveldb.ErrNotFound {
					t.Fatal(err)
				}
				require.NoError(t, tr.Extension("result").Put([]byte("k"), nil, nil))
				clustertest.MustPut(t, written, "k", "v")
				if err := tr.Commit(); errors.Is(err, skiff.ErrConflict) != (i == j) || err != nil && i != j {
					t.Errorf("view %d read, view %d was written: got %v, want ErrConflict for the same view, otherwise success", i, j, err)
				}
			}
		}
	})
}

// TestUpdateTwoKeySpaces checks that a transaction reads and writes both key spaces, and sees its
// own writes.
func TestUpdateTwoKeySpaces(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx := clustertest.Context(t)
		err := db.Update(ctx, func(tx *skiff.Tx) error {
			own := tx.Extension("mirror")
			err := errors.Join(
				tx.Put([]byte("k"), []byte("user")),
				own.Put([]byte("k"), []byte("own")),
				own.Put([]byte("l"), []byte("own")),
			)
			if got, want := pairsOf(t, own.NewIterator(nil)), "k=own l=own"; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			return err
		})
		require.NoError(t, err)

		clustertest.WantValue(t, db, "k", "user")
		clustertest.WantValue(t, db.Extension("mirror"), "k", "own")
		clustertest.WantAbsent(t, db, "l")

		err = db.View(ctx, func(tx *skiff.Tx) error { return tx.Extension("mirror").Delete([]byte("k")) })
		if err != leveldb.ErrReadOnly {
			t.Errorf("a write in a View: got %v, want leveldb.ErrReadOnly", err)
		}
	})
}

// TestLimitsOfExtensionKeys checks that the name of the extension counts towards MaxKeySize.
func TestLimitsOfExtensionKeys(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.InMemory, o.MaxKeySize = true, 20 })
		db := c.Node(0).DB()
		key := func(n int) []byte { return make([]byte, n) }

		for name, test := range map[string]struct{ got, want error }{
			"key":         {db.Put(key(20), nil, nil), nil},
			"longer key":  {db.Put(key(21), nil, nil), skiff.ErrTooLarge},
			"name":        {db.Extension("mirror").Put(key(13), nil, nil), nil},
			"longer name": {db.Extension("mirrors").Put(key(13), nil, nil), skiff.ErrTooLarge},
		} {
			if !errors.Is(test.got, test.want) {
				t.Errorf("%s: got %v, want %v", name, test.got, test.want)
			}
		}
	})
}

// TestExtensionKeysAreKept checks that an extension's keys survive restarts and snapshot transfers.
// Checksums include them, and Check does not count them as user keys.
func TestExtensionKeysAreKept(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		l := clustertest.NewLaggard(t, 1<<20, func(o *skiff.Options) {})
		mirror := func(i int) *skiff.DB { return l.Node(i).DB().Extension("mirror") }
		before, err := l.Node(l.Leader).Checksum(clustertest.Context(t))
		require.NoError(t, err)
		clustertest.MustPut(t, mirror(l.Leader), "cursor", "42")
		after, err := l.Node(l.Leader).Checksum(clustertest.Context(t))
		if err != nil || after.Sum == before.Sum {
			t.Errorf("the checksum does not cover an extension's key; error: %v", err)
		}

		l.Truncate(l.Leader, l.Other)
		receiving := l.Node(l.Away).Subscribe(10, skiff.KindSnapshotReceived)
		l.Net.Heal()
		clustertest.NextOf[skiff.SnapshotReceived](t, receiving)
		clustertest.WantValue(t, mirror(l.Away), "cursor", "42")
		l.WantSameState()

		l.StopAbruptly(l.Away)
		report := l.Check(l.Away)
		l.Start(l.Away)
		l.WaitReady()
		clustertest.WantValue(t, mirror(l.Away), "cursor", "42")
		if keys := walkKeys(t, l.Node(l.Away).DB()); slices.Contains(keys, "cursor") || uint64(len(keys)) != report.Keys {
			t.Errorf("users' keys are %q, want the %d that the check counted, without the extension's cursor", keys, report.Keys)
		}
	})
}

func walkKeys(t *testing.T, db *skiff.DB) (keys []string) {
	t.Helper()
	it := db.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		keys = append(keys, string(it.Key()))
	}
	if err := it.Error(); err != nil {
		t.Error(err)
	}
	return keys
}

// TestOwners checks that keys under an owned prefix can be changed only by writes that name the
// prefix's owner.
func TestOwners(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx := clustertest.Context(t)
		eu, owners := []byte("eu/"), db.Owners()
		clustertest.MustPut(t, db, "eu/a", "before")
		clustertest.MustPut(t, owners, "eu/", "mirror 1")
		clustertest.MustPut(t, db, "us/a", "x")
		clustertest.MustPut(t, db, "eu", "not in the range")

		batch := func(keys ...string) *leveldb.Batch {
			b := new(leveldb.Batch)
			for _, k := range keys {
				b.Put([]byte(k), []byte("new"))
			}
			return b
		}

		update := func(fn func(tx *skiff.Tx) error) error { return db.Update(ctx, fn) }
		_, appended := db.Append(ctx, eu, nil)
		for name, err := range map[string]error{
			"put":         db.Put([]byte("eu/a"), nil, nil),
			"delete":      db.Delete([]byte("eu/a"), nil),
			"batch":       db.Write(batch("us/a", "eu/b"), nil),
			"append":      appended,
			"transaction": update(func(tx *skiff.Tx) error { return tx.Put([]byte("eu/c"), nil) }),
		} {
			if !errors.Is(err, skiff.ErrReadOnly) || !errors.Is(err, skiff.ErrRejected) || !strings.Contains(err.Error(), `"eu/`) {
				t.Errorf("%s: got %v, want ErrReadOnly and ErrRejected that name eu/", name, err)
			}
		}

		as := func(owner string) skiff.Condition { return owners.Also(nil, skiff.IfValue(eu, []byte(owner))) }
		if _, err := db.WriteIf(ctx, batch("eu/a", "us/a"), as("mirror 1")); err != nil {
			t.Error(err)
		}
		if _, err := db.WriteIf(ctx, batch("eu/a"), as("mirror 2")); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("another owner: got %v, want ErrConflict", err)
		}

		if _, err := db.WriteIf(ctx, batch("eu/a"), owners.Also(batch("eu/"), skiff.IfValue(eu, []byte("mirror 1")))); err != nil {
			t.Errorf("a write that also changes the owner: %v", err)
		}
		if _, err := db.WriteIf(ctx, batch("eu/a"), as("mirror 1")); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("the previous owner: got %v, want ErrConflict", err)
		}

		// With nested owned prefixes, a write must name both owners.
		clustertest.MustPut(t, owners, "", "all")
		if _, err := db.WriteIf(ctx, batch("eu/a"), as("new")); !errors.Is(err, skiff.ErrReadOnly) {
			t.Errorf("one of two owners: got %v, want ErrReadOnly", err)
		}
		if _, err := db.WriteIf(ctx, batch("eu/a"), as("new"), owners.Also(nil, skiff.IfValue(nil, []byte("all")))); err != nil {
			t.Errorf("both owners: %v", err)
		}

		for _, prefix := range []string{"", "eu/"} {
			require.NoError(t, owners.Delete([]byte(prefix), nil))
		}
		clustertest.MustPut(t, db, "eu/a", "free again")
	})
}

// TestOwnersAreKept checks that prefix owners survive restarts and snapshot transfers.
func TestOwnersAreKept(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		l := clustertest.NewLaggard(t, 1<<20, func(o *skiff.Options) {})
		clustertest.MustPut(t, l.Node(l.Leader).DB().Owners(), "eu/", "mirror")

		l.Truncate(l.Leader, l.Other)
		receiving := l.Node(l.Away).Subscribe(10, skiff.KindSnapshotReceived)
		l.Net.Heal()
		clustertest.NextOf[skiff.SnapshotReceived](t, receiving)

		check := func() {
			t.Helper()
			if err := l.Node(l.Away).DB().Put([]byte("eu/a"), nil, nil); !errors.Is(err, skiff.ErrReadOnly) {
				t.Errorf("a write under an owned prefix: got %v, want ErrReadOnly", err)
			}
			l.WantSameState() // the restored node has rejected the write too
		}

		check()

		l.StopAbruptly(l.Away)
		l.Start(l.Away)
		l.WaitReady()
		check()
	})
}

// TestOwnersCopyTheLargestWrites checks that a prefix's owner can copy the largest permitted write,
// even though it lengthens the keys and adds its own record.
func TestOwnersCopyTheLargestWrites(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) {
			o.InMemory, o.MaxBatchSize, o.MaxValueSize, o.MaxKeySize = true, 32<<20, 32<<20, 100
		})
		db := clustertest.Dial(c)
		defer db.Close()
		ctx := clustertest.Context(t)
		clustertest.MustPut(t, db.Owners(), "copy/", "mirror")

		key := []byte("copy/" + strings.Repeat("x", 100))
		b, own := new(leveldb.Batch), new(leveldb.Batch)
		b.Put(key, payload.Incompressible(32<<20-100))
		own.Put([]byte("cursor"), make([]byte, 1000))
		isOwner := db.Owners().Also(nil, skiff.IfValue([]byte("copy/"), []byte("mirror")))

		if _, err := db.WriteIf(ctx, b, isOwner, db.Extension("mirror").Also(own)); err == nil {
			t.Error("the write bypassed the client's own limits")
		}

		limits, err := db.Cluster().Limits(ctx)
		if err != nil || limits.MaxKeySize != 100 {
			t.Errorf("got %+v, %v, want MaxKeySize 100", limits, err)
		}

		if _, err := c.Node(0).DB().WriteIf(ctx, b, isOwner, db.Extension("mirror").Also(own)); err != nil {
			t.Error(err)
		}
	})
}

func TestHashRange(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		for i := range 100 {
			clustertest.MustPut(t, db, fmt.Sprintf("a/%02d", i), fmt.Sprint(i))
			clustertest.MustPut(t, db, fmt.Sprintf("copy/a/%02d", i), fmt.Sprint(i))
		}

		snapshot, err := db.GetSnapshot()
		require.NoError(t, err)
		defer snapshot.Release()

		hash := func(prefix string, size int64) skiff.RangeHash {
			t.Helper()
			h, err := snapshot.HashRange(clustertest.Context(t), *util.BytesPrefix([]byte(prefix)), len(prefix), size)
			require.NoError(t, err)
			return h
		}

		whole, part := hash("a/", 1<<20), hash("a/", 50)
		if again := hash("copy/a/", 1<<20); whole.Sum != again.Sum || whole.Keys != 100 || whole.Next != nil {
			t.Errorf("got %+v and %+v, want equal, complete hashes of 100 keys", whole, again)
		}
		if part.Sum == whole.Sum || part.Keys != 15 || string(part.Next) != "a/15" {
			t.Errorf("partial hash: got %+v, want 15 keys and Next a/15", part)
		}

		cursor, err := snapshot.Cursor(clustertest.Context(t))
		require.NoError(t, err)
		clustertest.MustPut(t, db, "z", "after")
		for commit, err := range db.Watch(clustertest.Context(t), nil, skiff.After(cursor)) {
			require.NoError(t, err)
			if len(commit.Changes) > 0 {
				if string(commit.Changes[0].Key) != "z" {
					t.Errorf("%q comes first after the snapshot, want \"z\"", commit.Changes[0].Key)
				}
				break
			}
		}
	})
}

func TestAlsoCopiesItsConditions(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		k := []byte("k")
		conditions := []skiff.Condition{skiff.IfPresent(k)}
		fenced := db.While(db.Also(nil, conditions...))
		conditions[0] = skiff.IfAbsent(k)
		if err := fenced.Put(k, nil, nil); !errors.Is(err, skiff.ErrConditionEnded) {
			t.Errorf("got %v, want ErrConditionEnded", err)
		}
	})
}
