package faults

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// client is a simulated client that runs operations sequentially.
type client struct {
	nodes Nodes
	id    int // unique within the workload
	home  int // preferred member; every third client uses all nodes instead
	rnd   *rand.Rand

	leases  bool // may use lease reads
	pinned  bool // is pinned to one node for some operations
	watches bool // may wait for compacted history, see historyGrace

	// served records that the client got a response, for the availability check. Load calls it
	// after each step with a response. A long operation, such as a watch, calls it whenever it
	// receives data.
	served func()
	// attempted records the start of an attempt of a contended transaction.
	attempted func()
}

// update is db.Update for a contended transaction.
func (cl *client) update(ctx context.Context, db *skiff.DB, attempt func(keyTx) error) error {
	return db.Update(ctx, func(tx *skiff.Tx) error {
		cl.attempted()
		return attempt(tx)
	})
}

// roams reports whether the client may use all nodes.
func (cl *client) roams() bool { return cl.home%3 == 2 }

// db returns the handle that the client uses.
func (cl *client) db() *skiff.DB {
	if cl.roams() {
		return cl.nodes.Client()
	}
	return handle(cl.nodes, cl.home)
}

// maybeLease randomly switches db to lease reads, if enabled. Lease reads are linearizable too.
func (cl *client) maybeLease(db *skiff.DB) *skiff.DB {
	if cl.leases && cl.rnd.IntN(2) == 0 {
		return db.WithConsistency(skiff.LeaseReads)
	}
	return db
}

// anyDB returns either a random member's DB or the client that uses all nodes. A roaming client
// always gets the latter.
func (cl *client) anyDB() *skiff.DB {
	if cl.roams() || cl.rnd.IntN(4) == 0 {
		return cl.nodes.Client()
	}
	return handle(cl.nodes, cl.rnd.IntN(100))
}

// handle returns the DB of the member at index home, modulo the number of members, or of the next
// member that is up. If all are down, it returns the client that uses all nodes.
func handle(nodes Nodes, home int) *skiff.DB {
	members := nodes.Members()
	for i := range members {
		if db := nodes.DB(members[(home+i)%len(members)]); db != nil {
			return db
		}
	}
	return nodes.Client()
}

// opContext returns the context for one operation. Some operations get a short random timeout, so
// that cancellation is tested at every stage.
func (cl *client) opContext() (context.Context, context.CancelFunc) {
	d := 10 * time.Second
	switch cl.rnd.IntN(30) {
	case 0:
		d = time.Duration(cl.rnd.IntN(3000)) * time.Microsecond
	case 1:
		d = time.Duration(cl.rnd.IntN(300)) * time.Millisecond
	}
	return context.WithTimeout(context.Background(), d)
}

// keyReader is a *skiff.Tx, or a type with goleveldb's methods wrapped in plainReader.
type keyReader interface {
	Get(key []byte) ([]byte, error)
	NewIterator(slice *util.Range) iterator.Iterator
}

// keyTx is a *skiff.Tx, or a *skiff.Transaction wrapped in plainTx.
type keyTx interface {
	keyReader
	GetMany(keys ...[]byte) ([][]byte, error)
	NewKeyIterator(slice *util.Range) iterator.Iterator
	Put(key, value []byte) error
	Delete(key []byte) error
}

type levelReader interface {
	Get(key []byte, ro *opt.ReadOptions) ([]byte, error)
	NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator
}

type plainReader struct{ r levelReader }

func (p plainReader) Get(key []byte) ([]byte, error) { return p.r.Get(key, nil) }
func (p plainReader) NewIterator(slice *util.Range) iterator.Iterator {
	return p.r.NewIterator(slice, nil)
}

type plainTx struct {
	plainReader
	tr *skiff.Transaction
}

func (tx plainTx) NewKeyIterator(slice *util.Range) iterator.Iterator {
	return tx.tr.NewKeyIterator(slice, nil)
}

func (tx plainTx) GetMany(keys ...[]byte) ([][]byte, error) { return tx.tr.GetMany(keys...) }
func (tx plainTx) Put(key, value []byte) error              { return tx.tr.Put(key, value, nil) }
func (tx plainTx) Delete(key []byte) error                  { return tx.tr.Delete(key, nil) }

// rest pauses after a step. Most pauses are short, so that clients conflict with each other.
func (cl *client) rest(longest time.Duration) {
	switch {
	case longest == 0:
	case cl.rnd.IntN(4) == 0:
		time.Sleep(longest)
	default:
		time.Sleep(time.Duration(cl.rnd.Int64N(int64(longest) / 40)))
	}
}
