package cliffs_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/skifftest"
)

// transaction has the methods that the shapes need of a *skiff.Tx.
type transaction interface {
	GetMany(keys ...[]byte) ([][]byte, error)
	Put(key, value []byte) error
	Delete(key []byte) error
	NewIterator(*util.Range) iterator.Iterator
}

type explicitTransaction struct{ *skiff.Transaction }

func (t explicitTransaction) Put(key, value []byte) error { return t.Transaction.Put(key, value, nil) }
func (t explicitTransaction) Delete(key []byte) error     { return t.Transaction.Delete(key, nil) }
func (t explicitTransaction) NewIterator(r *util.Range) iterator.Iterator {
	return t.Transaction.NewIterator(r, nil)
}

// A shape is the body of a contended transaction. pick is a random number, which all attempts of a
// call share.
type shape func(tx transaction, pick int) error

func keyOf(parts ...any) []byte { return fmt.Append(nil, parts...) }

// change reads and writes keys.
func change(tx transaction, keys ...[]byte) error {
	_, err := tx.GetMany(keys...)
	for _, key := range keys {
		err = errors.Join(err, tx.Put(key, nil))
	}
	return err
}

func counter(tx transaction, _ int) error { return change(tx, keyOf("counter")) }

func eightCounters(tx transaction, pick int) error { return change(tx, keyOf("counter", pick%8)) }

func transfer(tx transaction, pick int) error {
	const accounts = 20
	return change(tx, keyOf("account", pick%accounts), keyOf("account", pick/accounts%accounts))
}

// readerOfCounter never conflicts with its own kind.
func readerOfCounter(tx transaction, pick int) error {
	return errors.Join(errOf(tx.GetMany(keyOf("counter"))), tx.Put(keyOf("row", pick), nil))
}

func rarelyChangedSetting(tx transaction, pick int) error {
	if pick%100 == 0 {
		return counter(tx, pick)
	}
	return readerOfCounter(tx, pick)
}

// timestamp renews a shared timestamp only when it is old, as a file system does for a directory.
func timestamp(tx transaction, pick int) error {
	now := keyOf(time.Now().Unix() / 2)
	stamp, err := tx.GetMany(keyOf("stamp"))
	if err == nil && !bytes.Equal(stamp[0], now) {
		err = tx.Put(keyOf("stamp"), now)
	}
	return errors.Join(err, tx.Put(keyOf("row", pick), nil))
}

// writeSkew reads four keys, and writes one of them.
func writeSkew(tx transaction, pick int) error {
	keys := [][]byte{keyOf("a"), keyOf("b"), keyOf("c"), keyOf("d")}
	return errors.Join(errOf(tx.GetMany(keys...)), tx.Put(keys[pick%len(keys)], nil))
}

// sequence takes the next number, and inserts a row under it.
func sequence(tx transaction, _ int) error {
	last, err := tx.GetMany(keyOf("sequence"))
	if err != nil {
		return err
	}
	n, _ := strconv.Atoi(string(last[0])) // 0 at first
	return errors.Join(tx.Put(keyOf("sequence"), keyOf(n+1)), change(tx, keyOf("order", n+1)))
}

// queue takes the first key of a range, and adds one at its end.
func queue(tx transaction, _ int) (err error) {
	it := tx.NewIterator(util.BytesPrefix(keyOf("queue/")))
	defer it.Release()
	if it.First() {
		err = tx.Delete(it.Key())
	}
	return errors.Join(err, it.Error(), tx.Put(keyOf("queue/", time.Now().UnixNano()), nil))
}

func TestUpdateKeepsUpWithAPlainLoop(t *testing.T) {
	for name, shapes := range map[string][]shape{
		"counter":                 {counter},
		"eight counters":          {eightCounters},
		"transfers":               {transfer},
		"setting":                 {rarelyChangedSetting},
		"timestamp":               {timestamp},
		"write skew":              {writeSkew},
		"sequence":                {sequence},
		"queue":                   {queue},
		"counter and its readers": {counter, readerOfCounter},
		"counter and timestamp":   {counter, timestamp},
		"queue and transfers":     {queue, transfer},
		"all":                     {eightCounters, transfer, rarelyChangedSetting, timestamp, writeSkew, sequence, queue},
	} {
		t.Run(name, func(t *testing.T) {
			atFollowerAndByDial(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
				plain := countCommits(t, shapes, func(body shape, pick int) error { return retryAtOnce(db, body, pick) })
				update := countCommits(t, shapes, func(body shape, pick int) error {
					return db.Update(t.Context(), func(tx *skiff.Tx) error { return body(tx, pick) })
				})
				t.Logf("%d commits by Update, %d by a plain loop", update, plain)
				if plain == 0 || 2*update < plain {
					t.Errorf("got %d commits by Update, want at least half of the %d by a plain loop, which must not be 0", update, plain)
				}
			})
		})
	}
}

func retryAtOnce(db *skiff.DB, body shape, pick int) error {
	for {
		tr, err := db.OpenTransaction()
		if err != nil {
			return err
		}
		if err = errors.Join(body(explicitTransaction{tr}, pick), tr.Commit()); !errors.Is(err, skiff.ErrConflict) {
			return err
		}
	}
}

// countCommits divides 32 callers among the shapes, and returns their commits in the steady state.
func countCommits(t *testing.T, shapes []shape, commit func(body shape, pick int) error) int64 {
	const callers, settling, measured = 32, 8 * time.Second, 8 * time.Second
	var commits atomic.Int64
	var running sync.WaitGroup
	defer running.Wait()
	end := time.Now().Add(settling + measured)
	for i := range callers {
		running.Go(func() {
			for r := rand.New(rand.NewPCG(uint64(i), 0)); time.Now().Before(end); commits.Add(1) {
				time.Sleep(time.Duration(r.Int64N(int64(oneWay)))) // so that the callers are not in lockstep
				if err := commit(shapes[i%len(shapes)], r.Int()); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	time.Sleep(settling)
	commits.Store(0)
	time.Sleep(measured)
	return commits.Load()
}
