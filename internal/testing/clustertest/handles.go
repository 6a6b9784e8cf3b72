package clustertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// These interfaces list the goleveldb methods that callers use, with goleveldb's signatures. The
// snapshot and transaction types are type parameters, because Skiff's differ from goleveldb's.
type (
	LevelReader interface {
		Get(key []byte, ro *opt.ReadOptions) (value []byte, err error)
		Has(key []byte, ro *opt.ReadOptions) (ret bool, err error)
		NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator
	}

	LevelWriter interface {
		Put(key, value []byte, wo *opt.WriteOptions) error
		Delete(key []byte, wo *opt.WriteOptions) error
		Write(batch *leveldb.Batch, wo *opt.WriteOptions) error
	}

	LevelDB[Snapshot LevelSnapshot, Transaction LevelTransaction] interface {
		LevelReader
		LevelWriter
		GetSnapshot() (Snapshot, error)
		OpenTransaction() (Transaction, error)
		GetProperty(name string) (value string, err error)
		Stats(s *leveldb.DBStats) error
		SizeOf(ranges []util.Range) (leveldb.Sizes, error)
		CompactRange(r util.Range) error
		SetReadOnly() error
		Close() error
	}

	LevelSnapshot interface {
		LevelReader
		String() string
		Release()
	}

	LevelTransaction interface {
		LevelReader
		LevelWriter
		Commit() error
		Discard()
	}
)

func MustPut(t testing.TB, db LevelWriter, key, value string) {
	t.Helper()
	require.NoError(t, db.Put([]byte(key), []byte(value), nil))
}

func WantValue(t testing.TB, db LevelReader, key, value string) {
	t.Helper()
	if v, err := db.Get([]byte(key), nil); err != nil || string(v) != value {
		t.Fatalf("%s: got %q, %v, want %q", key, v, err, value)
	}
}

func WantAbsent(t testing.TB, db LevelReader, key string) {
	t.Helper()
	if v, err := db.Get([]byte(key), nil); err != leveldb.ErrNotFound {
		t.Fatalf("%s: got %q, %v, want it absent", key, v, err)
	}
}

// WantKinds checks that err is a *skiff.Error that names an operation and the node, and that
// errors.Is matches each of kinds.
func WantKinds(t testing.TB, err error, node string, kinds ...error) {
	t.Helper()
	var e *skiff.Error
	switch {
	case !errors.As(err, &e):
		t.Errorf("got %v, want a *skiff.Error of the node %s", err, node)
	case e.Op == "":
		t.Errorf("got %v, want an error that names an operation", err)
	case e.Node != node || !strings.Contains(err.Error(), node):
		t.Errorf("got %v with Node %q, want %s in that field and in the text", err, e.Node, node)
	}
	for _, kind := range kinds {
		if !errors.Is(err, kind) {
			t.Errorf("got %v, want %v", err, kind)
		}
	}
}

// ShortContext returns a context that expires after 100 ms, for calls that cannot succeed.
func ShortContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

// Others returns the addresses of all nodes except i.
func (c *Cluster) Others(i int) []string {
	return slices.Delete(slices.Clone(c.Addrs), i, i+1)
}

// CheckOutcomes checks the errors returned by writes against the data on all nodes. outcomes maps
// each key to the error of the only write to that key.
//
// A write with an unknown outcome may still be applied, but at most once. To check that,
// CheckOutcomes deletes such keys and verifies that they do not reappear.
func (c *Cluster) CheckOutcomes(outcomes map[string]error) {
	t := c.T

	counts := map[string]int{}
	check := func() {
		for i := range c.Nodes {
			for key, err := range outcomes {
				has, getErr := c.Node(i).DB().Has([]byte(key), nil)
				switch {
				case getErr != nil:
					t.Fatal(getErr)
				case err == nil && !has:
					t.Fatalf("%s was acknowledged and is absent", key)
				case errors.Is(err, skiff.ErrNotApplied) && has:
					t.Fatalf("%s exists, although its write returned: %v", key, err)
				}
			}
		}
	}

	for _, err := range outcomes {
		notApplied, unknown := errors.Is(err, skiff.ErrNotApplied), errors.Is(err, skiff.ErrUnknownOutcome)
		counts[fmt.Sprintf("failed %v, not applied %v, unknown %v", err != nil, notApplied, unknown)]++
		if err != nil && notApplied == unknown {
			t.Errorf("got %v (not applied %v, unknown %v), want exactly one of these kinds", err, notApplied, unknown)
		}
	}
	t.Log(counts)
	check()

	for key, err := range outcomes {
		if !errors.Is(err, skiff.ErrUnknownOutcome) {
			continue
		}
		if has, err := c.Node(0).DB().Has([]byte(key), nil); err != nil {
			t.Fatal(err)
		} else if !has {
			continue
		}
		require.NoError(t, c.Node(0).DB().Delete([]byte(key), nil))
		outcomes[key] = fmt.Errorf("%w again", skiff.ErrNotApplied)
	}

	for i := range c.Nodes {
		MustPut(t, c.Node(i).DB(), "end", "") // comes after all earlier writes in the log
	}
	check()
}

func WantTooLarge(t *testing.T, call string, err error, option string) {
	t.Helper()
	switch {
	case option == "" && err != nil:
		t.Errorf("%s: %v", call, err)
	case option == "":
	case !errors.Is(err, skiff.ErrTooLarge) || !strings.Contains(err.Error(), option):
		t.Errorf("%s: got %v, want ErrTooLarge for %s", call, err, option)
	case !errors.Is(err, skiff.ErrRejected) || errors.Is(err, skiff.ErrUnknownOutcome):
		t.Errorf("%s: got %v, want ErrRejected, not ErrUnknownOutcome", call, err)
	}
}

// Handles returns one handle per node.
func Handles(c *Cluster) []*skiff.DB {
	var dbs []*skiff.DB
	for i := range c.Nodes {
		dbs = append(dbs, c.Node(i).DB())
	}
	return dbs
}

func Wipe(db *skiff.DB) error {
	var b leveldb.Batch
	it := db.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		b.Delete(it.Key())
	}
	return errors.Join(it.Error(), db.Write(&b, nil))
}

func WantOptionError(t *testing.T, err error, field string) {
	t.Helper()
	var e *skiff.OptionError
	if !errors.As(err, &e) {
		t.Fatalf("got %v, want an OptionError", err)
	}
	if e.Field != field || e.Reason == "" || !strings.Contains(err.Error(), field) {
		t.Errorf("got %v, want one for %s", err, field)
	}
}

func GetKey(key string) func(*skiff.Transaction) error {
	return func(tr *skiff.Transaction) error {
		if _, err := tr.Get([]byte(key), nil); err != leveldb.ErrNotFound {
			return err
		}
		return nil
	}
}

// Walk returns a function that iterates over a whole range in a transaction. An empty limit means
// no upper bound.
func Walk(start, limit string) func(*skiff.Transaction) error {
	return Move(start, limit, func(it iterator.Iterator) bool {
		for it.Next() {
		}
		return true
	})
}

// Move returns a function that opens an iterator on a range in a transaction, and applies the moves
// to it.
func Move(start, limit string, moves ...func(iterator.Iterator) bool) func(*skiff.Transaction) error {
	return func(tr *skiff.Transaction) error {
		r := &util.Range{Start: []byte(start)}
		if limit != "" {
			r.Limit = []byte(limit)
		}

		it := tr.NewIterator(r, nil)
		defer it.Release()
		for _, move := range moves {
			move(it)
		}
		return it.Error()
	}
}

func PutKey(key, value string) func(*skiff.DB) error {
	return func(db *skiff.DB) error { return db.Put([]byte(key), []byte(value), nil) }
}

func InOrder[T any](steps ...func(T) error) func(T) error {
	return func(to T) error {
		for _, step := range steps {
			if err := step(to); err != nil {
				return err
			}
		}
		return nil
	}
}

func MustOpen(t testing.TB, db *skiff.DB) *skiff.Transaction {
	t.Helper()
	tr, err := db.OpenTransaction()
	require.NoError(t, err)
	t.Cleanup(tr.Discard) // no effect after Commit or Discard
	return tr
}

// KeysOf returns the entries in a range, formatted as "key=value".
func KeysOf(t testing.TB, r LevelReader, slice *util.Range) (pairs []string) {
	t.Helper()
	it := r.NewIterator(slice, nil)
	defer it.Release()
	for it.Next() {
		pairs = append(pairs, fmt.Sprintf("%s=%s", it.Key(), it.Value()))
	}
	require.NoError(t, it.Error())
	return pairs
}

func WantPairs(t testing.TB, r LevelReader, slice *util.Range, want ...string) {
	t.Helper()
	if got := KeysOf(t, r, slice); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// EveryKindOfHandle runs test three times: with the leader's DB, a follower's DB and a client's DB.
// Each run has its own cluster and synctest bubble.
func EveryKindOfHandle(t *testing.T, test func(t *testing.T, c *Cluster, db *skiff.DB)) {
	t.Parallel()
	for kind, handle := range map[string]func(t *testing.T, c *Cluster) *skiff.DB{
		"leader":   func(_ *testing.T, c *Cluster) *skiff.DB { return c.Node(c.WaitLeader()).DB() },
		"follower": func(_ *testing.T, c *Cluster) *skiff.DB { return c.Node(c.Follower()).DB() },
		"client":   func(t *testing.T, c *Cluster) *skiff.DB { return DialFrom(t, c, c.Addrs...) },
	} {
		t.Run(kind, func(t *testing.T) {
			Bubble(t, func(t *testing.T) {
				c := New(t, 3, InMemory)
				test(t, c, handle(t, c))
			})
		})
	}
}
