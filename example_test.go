package skiff_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// startExample starts an in-memory single-node cluster on a unix socket.
func startExample(ctx context.Context) (node *skiff.Node, stop func()) {
	dir, err := os.MkdirTemp("", "skiff")
	if err != nil {
		log.Fatal(err)
	}
	node, err = skiff.New("/unix"+filepath.Join(dir, "n0.sock"), skiff.Options{
		InMemory:         true,
		HeartbeatTimeout: 50 * time.Millisecond,
	})
	if err == nil {
		err = node.Start(ctx)
	}
	if err == nil {
		err = node.WaitReady(ctx)
	}
	if err != nil {
		log.Fatal(err)
	}

	return node, func() {
		if err := errors.Join(node.Stop(ctx), os.RemoveAll(dir)); err != nil {
			log.Fatal(err)
		}
	}
}

func Example() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()

	db := node.DB()
	if err := db.Put([]byte("user/1"), []byte("Ada"), nil); err != nil {
		log.Fatal(err)
	}
	value, err := db.Get([]byte("user/1"), nil)
	fmt.Printf("%s %v\n", value, err)
	_, err = db.Get([]byte("user/2"), nil)
	fmt.Println(err == leveldb.ErrNotFound)
	// Output:
	// Ada <nil>
	// true
}

// A batch is atomic on every node.
func ExampleDB_Write() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()

	batch := new(leveldb.Batch)
	batch.Put([]byte("a"), []byte("1"))
	batch.Put([]byte("b"), []byte("2"))
	batch.Delete([]byte("c"))
	fmt.Println(node.DB().Write(batch, nil))
	// Output: <nil>
}

func ExampleDB_NewIterator() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db := node.DB()
	for _, name := range []string{"user/2", "group/1", "user/1"} {
		if err := db.Put([]byte(name), nil, nil); err != nil {
			log.Fatal(err)
		}
	}

	it := db.NewIterator(util.BytesPrefix([]byte("user/")), nil)
	defer it.Release()
	for it.Next() {
		fmt.Printf("%s\n", it.Key())
	}
	if err := it.Error(); err != nil {
		log.Fatal(err)
	}
	// Output:
	// user/1
	// user/2
}

// Transfers money between accounts, on any node. Concurrent transfers neither lose nor create
// money.
func ExampleDB_Update() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db := node.DB()
	balance := func(tx *skiff.Tx, account string) (amount int, err error) {
		value, err := tx.Get([]byte(account))
		if err == nil {
			_, err = fmt.Sscan(string(value), &amount)
		}
		return amount, err
	}

	err := db.Update(ctx, func(tx *skiff.Tx) error {
		return errors.Join(tx.Put([]byte("ada"), []byte("100")), tx.Put([]byte("bob"), []byte("0")))
	})
	if err != nil {
		log.Fatal(err)
	}

	err = db.Update(ctx, func(tx *skiff.Tx) error {
		ada, err := balance(tx, "ada")
		if err != nil {
			return err
		}
		bob, err := balance(tx, "bob")
		if err != nil {
			return err
		}

		if ada < 30 {
			return errors.New("not enough")
		}
		return errors.Join(
			tx.Put([]byte("ada"), fmt.Append(nil, ada-30)),
			tx.Put([]byte("bob"), fmt.Append(nil, bob+30)),
		)
	})

	bob, getErr := db.Get([]byte("bob"), nil)
	fmt.Printf("%v, %s %v\n", err, bob, getErr)
	// Output: <nil>, 30 <nil>
}

// All reads in a View see one snapshot, regardless of concurrent writes.
func ExampleDB_View() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db := node.DB()
	for _, name := range []string{"user/1", "user/2"} {
		if err := db.Put([]byte(name), nil, nil); err != nil {
			log.Fatal(err)
		}
	}

	users := 0
	err := db.View(ctx, func(tx *skiff.Tx) error {
		users = 0 // the function may be retried
		it := tx.NewIterator(util.BytesPrefix([]byte("user/")))
		defer it.Release()
		for it.Next() {
			users++
		}
		return it.Error()
	})
	fmt.Println(users, err)
	// Output: 2 <nil>
}

// An explicit transaction as in goleveldb. On a conflict, the caller retries it.
func ExampleDB_OpenTransaction() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db := node.DB()

	increment := func() error {
		tr, err := db.OpenTransaction()
		if err != nil {
			return err
		}
		defer tr.Discard()

		var n int
		value, err := tr.Get([]byte("counter"), nil)
		if err == nil {
			_, err = fmt.Sscan(string(value), &n)
		}
		if err != nil && err != leveldb.ErrNotFound {
			return err
		}

		if err := tr.Put([]byte("counter"), fmt.Append(nil, n+1), nil); err != nil {
			return err
		}
		return tr.Commit()
	}

	for range 3 {
		err := increment()
		for errors.Is(err, skiff.ErrConflict) {
			err = increment()
		}
		if err != nil {
			log.Fatal(err)
		}
	}

	value, err := db.Get([]byte("counter"), nil)
	fmt.Printf("%s %v\n", value, err)
	// Output: 3 <nil>
}

// Stale reads are local, and need no leader. After ReadConsensus, they see every write that was
// acknowledged before that call.
func ExampleDB_WithConsistency() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	if err := node.DB().Put([]byte("k"), []byte("v"), nil); err != nil {
		log.Fatal(err)
	}

	if err := node.ReadConsensus(ctx); err != nil {
		log.Fatal(err)
	}
	value, err := node.DB().WithConsistency(skiff.StaleReads).Get([]byte("k"), nil)
	fmt.Printf("%s %v\n", value, err)
	// Output: v <nil>
}

// A bulk import writes at low priority. It sets its own context, because it can take longer than
// the default timeout.
func ExampleDB_InBackground() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	node, stop := startExample(ctx)
	defer stop()

	db := node.DB().InBackground().WithContext(ctx)
	for _, users := range [][]string{{"ann", "bob"}, {"eve"}} {
		var batch leveldb.Batch
		for _, user := range users {
			batch.Put([]byte("users/"+user), nil)
		}
		if err := db.Write(&batch, nil); err != nil {
			log.Fatal(err)
		}
	}

	found, err := db.Has([]byte("users/eve"), nil)
	fmt.Println(found, err)
	// Output: true <nil>
}

// A client, which is not a member of the cluster, uses the same DB.
func ExampleDial() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()

	db, err := skiff.Dial(ctx, []string{node.Address()}, skiff.DialOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()

	if err := db.Put([]byte("k"), []byte("v"), nil); err != nil {
		log.Fatal(err)
	}
	value, err := db.Get([]byte("k"), nil)
	fmt.Printf("%s %v\n", value, err)
	// Output: v <nil>
}

// How to handle the error of a write.
func ExampleErrUnknownOutcome() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()

	err := node.DB().Put([]byte("k"), []byte("v"), nil)
	if e, ok := errors.AsType[*skiff.Error](err); errors.Is(err, skiff.ErrUnknownOutcome) && ok {
		// The write was applied either once or not at all. Resolve reports which; any process can
		// call it.
		_, err = node.DB().Resolve(ctx, e.Token)
	}
	switch {
	case err == nil:
		fmt.Println("applied, and on disk at a majority")
	case errors.Is(err, skiff.ErrNotApplied):
		fmt.Println("not applied, and can be repeated:", err)
	case errors.Is(err, skiff.ErrRejected):
		fmt.Println("not applied, and not to be repeated as it is:", err)
	default:
		fmt.Println("nobody could be asked, or it is forgotten:", err)
	}
	// Output: applied, and on disk at a majority
}

// A claim. The first writer takes it, and only the owner can release it. It never expires, even if
// the owner crashes; package lock has locks that do.
func ExampleDB_WriteIf() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db := node.DB()

	if _, err := db.PutIfAbsent(ctx, []byte("lock"), []byte("ada")); err != nil {
		log.Fatal(err)
	}
	_, err := db.PutIfAbsent(ctx, []byte("lock"), []byte("grace"))
	fmt.Println("grace takes it:", errors.Is(err, skiff.ErrConflict))

	release := func(owner string) error {
		batch := new(leveldb.Batch)
		batch.Delete([]byte("lock"))
		_, err := db.WriteIf(ctx, batch, skiff.IfValue([]byte("lock"), []byte(owner)))
		return err
	}
	fmt.Println("grace gives it back:", errors.Is(release("grace"), skiff.ErrConflict))
	fmt.Println("ada gives it back:", release("ada"))
	// Output:
	// grace takes it: true
	// grace gives it back: true
	// ada gives it back: <nil>
}

// A counter with optimistic concurrency, without a transaction.
func ExampleDB_CompareAndSwap() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db, key := node.DB(), []byte("counter")

	increment := func() error {
		for {
			value, version, err := db.GetVersioned(ctx, key) // version 0 if it does not exist
			if err != nil && err != leveldb.ErrNotFound {
				return err
			}
			n, _ := strconv.Atoi(string(value)) // 0 if it does not exist
			_, err = db.CompareAndSwap(ctx, key, version, strconv.AppendInt(nil, int64(n+1), 10))
			if !errors.Is(err, skiff.ErrConflict) {
				return err
			}
		}
	}

	for range 3 {
		if err := increment(); err != nil {
			log.Fatal(err)
		}
	}

	value, err := db.Get(key, nil)
	fmt.Printf("%s %v\n", value, err)
	// Output: 3 <nil>
}

// An event log. The keys are in the order of the writes, so a reader can continue after the last
// key that it has seen.
func ExampleDB_Append() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db, events := node.DB(), util.BytesPrefix([]byte("events/"))

	var seen []byte
	for _, event := range []string{"ordered", "paid", "sent"} {
		key, err := db.Append(ctx, []byte("events/"), []byte(event))
		if err != nil {
			log.Fatal(err)
		}
		if event == "ordered" {
			seen = key
		}
	}

	it := db.NewIterator(&util.Range{Start: append(seen, 0), Limit: events.Limit}, nil)
	defer it.Release()
	for it.Next() {
		fmt.Printf("%s\n", it.Value())
	}
	if err := it.Error(); err != nil {
		log.Fatal(err)
	}
	// Output:
	// paid
	// sent
}

// A package imports changes from another system. It applies the changes and advances its cursor in
// one atomic write, on the condition that the cursor is unchanged. No change is lost or applied
// twice.
func ExampleDB_Extension() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db := node.DB()
	mirror := db.Extension("mirror")
	cursor := []byte("cursor")

	apply := func(changes *leveldb.Batch, from, to string) error {
		move := new(leveldb.Batch)
		move.Put(cursor, []byte(to))
		_, err := db.WriteIf(ctx, changes, mirror.Also(move, skiff.IfValue(cursor, []byte(from))))
		return err
	}

	if err := mirror.Put(cursor, []byte("41"), nil); err != nil {
		log.Fatal(err)
	}
	changes := new(leveldb.Batch)
	changes.Put([]byte("apple"), []byte("red"))
	fmt.Println("first:", apply(changes, "41", "42"))
	fmt.Println("again, a conflict:", errors.Is(apply(changes, "41", "42"), skiff.ErrConflict))

	_, err := db.Get(cursor, nil)
	fmt.Println("among users' keys:", err)
	// Output:
	// first: <nil>
	// again, a conflict: true
	// among users' keys: leveldb: not found
}

func ExampleDB_Watch() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db := node.DB()
	if err := db.Put([]byte("flags/dark"), []byte("on"), nil); err != nil {
		log.Fatal(err)
	}

	// WithState returns the existing keys first, and then each change.
	for commit, err := range db.Watch(ctx, util.BytesPrefix([]byte("flags/")), skiff.WithState()) {
		if err != nil {
			log.Fatal(err)
		}
		for _, c := range commit.Changes {
			if c.Deleted {
				fmt.Printf("%s was deleted\n", c.Key)
				return
			}
			fmt.Printf("%s is %s\n", c.Key, c.Value)
			if err := db.Delete(c.Key, nil); err != nil {
				log.Fatal(err)
			}
		}
	}
	// Output:
	// flags/dark is on
	// flags/dark was deleted
}

func ExampleDB_WithTTL() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()

	sessions := node.DB().WithTTL(30 * time.Minute)
	if err := sessions.Put([]byte("session/42"), []byte("Ada"), nil); err != nil {
		log.Fatal(err)
	}
	value, err := node.DB().Get([]byte("session/42"), nil) // ErrNotFound after 30 minutes
	fmt.Println(string(value), err)
	// Output: Ada <nil>
}

func ExampleDB_NewLease() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db, key := node.DB(), []byte("workers/7")

	lease, err := db.NewLease(ctx, 10*time.Second) // kept alive in the background
	if err != nil {
		log.Fatal(err)
	}
	if err := lease.DB().Put(key, []byte("10.0.0.7"), nil); err != nil {
		log.Fatal(err)
	}
	fmt.Println(db.Has(key, nil))

	if err := lease.Close(ctx); err != nil { // after a crash, the lease would expire
		log.Fatal(err)
	}
	fmt.Println(db.Has(key, nil))
	// Output:
	// true <nil>
	// false <nil>
}

// A program mirrors some keys into a local database. It resumes from its stored cursor, no matter
// how long it was stopped. Keys that no longer exist in the cluster are deleted locally.
func ExampleWithResync() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	if err := node.DB().Put([]byte("flags/dark"), []byte("on"), nil); err != nil {
		log.Fatal(err)
	}

	// goleveldb can lose committed keys when it rotates its manifest.
	local, err := leveldb.Open(storage.NewMemStorage(), &opt.Options{MaxManifestFileSize: math.MaxInt64})
	if err != nil {
		log.Fatal(err)
	}
	defer local.Close()
	if err := local.Put([]byte("flags/old"), []byte("on"), nil); err != nil { // left over from an earlier run
		log.Fatal(err)
	}

	apply := func(commit skiff.Commit) error {
		batch := new(leveldb.Batch)
		if commit.Covers != nil { // a snapshot chunk: no other keys exist in this range
			it := local.NewIterator(commit.Covers, nil)
			defer it.Release()
			for it.Next() {
				batch.Delete(it.Key())
			}
			if err := it.Error(); err != nil {
				return err
			}
		}

		for _, c := range commit.Changes {
			if c.Deleted {
				batch.Delete(c.Key)
			} else {
				batch.Put(c.Key, c.Value)
			}
		}

		batch.Put([]byte("cursor"), []byte(commit.Cursor))
		return local.Write(batch, nil)
	}

	cursor, err := local.Get([]byte("cursor"), nil)
	if err != nil && err != leveldb.ErrNotFound {
		log.Fatal(err)
	}
	flags := util.BytesPrefix([]byte("flags/"))
	for commit, err := range node.DB().Watch(ctx, flags, skiff.After(skiff.Cursor(cursor)), skiff.WithResync()) {
		if err == nil {
			err = apply(commit)
		}
		if err != nil {
			log.Fatal(err)
		}
		if !commit.Copy { // the snapshot is complete; a real program would keep watching
			break
		}
	}

	it := local.NewIterator(flags, nil)
	defer it.Release()
	for it.Next() {
		fmt.Printf("%s is %s\n", it.Key(), it.Value())
	}
	// Output: flags/dark is on
}

// A program keeps a map of some keys. A snapshot can restart, so it clears the map each time.
func ExampleWithState() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	if err := node.DB().Put([]byte("flags/dark"), []byte("on"), nil); err != nil {
		log.Fatal(err)
	}

	flags := map[string]string{}
	version := uint64(0)
	for commit, err := range node.DB().Watch(ctx, util.BytesPrefix([]byte("flags/")), skiff.WithState()) {
		if err != nil {
			log.Fatal(err)
		}

		if commit.Copy && commit.Version != version { // a snapshot starts or restarts
			clear(flags)
		}
		version = commit.Version
		for _, c := range commit.Changes {
			if c.Deleted {
				delete(flags, string(c.Key))
			} else {
				flags[string(c.Key)] = string(c.Value)
			}
		}

		if !commit.Copy { // the snapshot is complete; a real program keeps watching
			break
		}
	}

	fmt.Println(flags)
	// Output: map[flags/dark:on]
}

// One transaction writes a key, and records its origin in an extension's key space.
func ExampleTx_Extension() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	db, key := node.DB(), []byte("apple")

	err := db.Update(ctx, func(tx *skiff.Tx) error {
		origins := tx.Extension("origin")
		if known, err := origins.Has(key); known || err != nil {
			return err
		}
		return errors.Join(tx.Put(key, []byte("red")), origins.Put(key, []byte("cluster 7")))
	})
	if err != nil {
		log.Fatal(err)
	}

	origin, err := db.Extension("origin").Get(key, nil)
	fmt.Printf("%s %v\n", origin, err)
	// Output: cluster 7 <nil>
}
