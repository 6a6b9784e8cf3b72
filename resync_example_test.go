package skiff_test

import (
	"context"
	"fmt"
	"log"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// A program mirrors some keys into a local database. It resumes from its stored cursor, no matter
// how long it was stopped. Keys that no longer exist in the cluster are deleted locally.
func ExampleWithResync() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()
	if err := node.DB().Put([]byte("flags/dark"), []byte("on"), nil); err != nil {
		log.Fatal(err)
	}
	local, err := leveldb.Open(storage.NewMemStorage(), nil)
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
