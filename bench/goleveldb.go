package main

import (
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// openGoleveldb opens a local database with default options. It shows the cost of local storage
// alone, without replication.
func openGoleveldb(dir string, c *cluster) error { return openGoleveldbWith(nil, dir, c) }

func openGoleveldbWith(o *opt.Options, dir string, c *cluster) error {
	db, err := leveldb.OpenFile(dir, o)
	if err != nil {
		return err
	}
	c.add(db.Close)
	c.members = []client{goleveldbClient{db}}
	return nil
}

type goleveldbClient struct{ db *leveldb.DB }

var synced = &opt.WriteOptions{Sync: true}

func (goleveldbClient) leads() bool { return true }

func (c goleveldbClient) put(key, value []byte) error { return c.db.Put(key, value, synced) }

func (c goleveldbClient) get(key []byte, _ freshness) error {
	_, err := c.db.Get(key, nil)
	return err
}

func (c goleveldbClient) batch(keys, values [][]byte) error {
	return c.db.Write(batchOf(keys, values), synced)
}

func (c goleveldbClient) scan(first, limit []byte) (int, error) {
	return walk(c.db.NewIterator(&util.Range{Start: first, Limit: limit}, nil))
}

// walk counts the entries of an iterator, and releases it.
func walk(it iterator.Iterator) (n int, err error) {
	defer it.Release()
	for it.Next() {
		if len(it.Key()) == 0 || len(it.Value()) == 0 {
			break
		}
		n++
	}
	return n, it.Error()
}
