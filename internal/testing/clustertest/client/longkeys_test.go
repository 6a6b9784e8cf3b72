package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// longKeyReads are the reads whose result on a client must be that on a node.
var longKeyReads = map[string]func(db *skiff.DB, key []byte) (result any, err error){
	"Get":     func(db *skiff.DB, key []byte) (any, error) { return db.Get(key, nil) },
	"Has":     func(db *skiff.DB, key []byte) (any, error) { return db.Has(key, nil) },
	"GetMany": func(db *skiff.DB, key []byte) (any, error) { return db.GetMany(context.Background(), []byte("k"), key) },
	"Seek": func(db *skiff.DB, key []byte) (any, error) {
		it := db.NewIterator(nil, nil)
		defer it.Release()
		it.Seek(key)
		return string(it.Key()), it.Error()
	},
	"prefix scan": func(db *skiff.DB, key []byte) (any, error) {
		it := db.NewIterator(util.BytesPrefix(key), nil)
		defer it.Release()
		return it.Next(), it.Error()
	},
}

// describeRead leaves out the parts of an error that differ between a node and a client.
func describeRead(result any, err error) string {
	for _, kind := range []error{leveldb.ErrNotFound, skiff.ErrDenied} {
		if errors.Is(err, kind) {
			return kind.Error()
		}
	}
	return fmt.Sprint(result, err)
}

func TestReadOfKeyThatFitsIntoNoRequest(t *testing.T) {
	testmode.OnlyDeep(t) // it copies the key dozens of times
	clustertest.Bubble(t, func(t *testing.T) {
		c, ca := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"app": {Read: clustertest.Prefixes("")}})
		node := c.Node(0).DB()
		clustertest.MustPut(t, node, "k", "before")
		clustertest.MustPut(t, node, "l", "after")
		key := bytes.Repeat([]byte("k"), 60<<20)
		for _, role := range []string{"app", "root"} { // root may not read
			client := c.As(ca, role)
			for name, read := range longKeyReads {
				want := describeRead(read(node.As(role), key))
				got := describeRead(read(client, key))
				if got != want {
					t.Fatalf("%s as %s: got %s, want %s", name, role, got, want)
				}
			}
		}

		client := c.As(ca, "app")
		_, err := client.SizeOf([]util.Range{{Start: key}})
		if !errors.Is(err, skiff.ErrTooLarge) {
			t.Errorf("SizeOf: got %v, want ErrTooLarge", err)
		}
	})
}
