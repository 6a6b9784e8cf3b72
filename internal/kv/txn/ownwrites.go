package txn

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// OwnWrites detects transactions that conflict with themselves. The function passed to Update may
// read a key in the transaction, and then write that key through the DB instead of the transaction.
// Every attempt then causes its own conflict. OwnWrites records the writes through a DB while such
// a function runs. The zero value is ready to use.
type OwnWrites struct {
	watching atomic.Int32 // len(watches), readable without mu

	mu      sync.Mutex
	watches map[*OwnWatch]struct{}
}

// OwnWatch collects the internal keys that are written through a DB while one function runs.
type OwnWatch struct {
	Commits bool // also record the commits of other transactions
	keys    [][]byte
}

// maxOwnWrites limits the keys in one OwnWatch.
const maxOwnWrites = 100

// Watch records writes in w until End is called.
func (o *OwnWrites) Watch(w *OwnWatch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.watches == nil {
		o.watches = map[*OwnWatch]struct{}{}
	}
	o.watches[w] = struct{}{}
	o.watching.Add(1)
}

// End stops recording writes in w.
func (o *OwnWrites) End(w *OwnWatch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.watches, w)
	o.watching.Add(-1)
}

// Wrote must be called after each write through the DB. commit is true for the commit of a
// transaction.
func (o *OwnWrites) Wrote(commit bool, ops []command.Op) {
	if o.watching.Load() == 0 {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for w := range o.watches {
		for _, op := range ops[:min(len(ops), maxOwnWrites-len(w.keys))] {
			if !commit || w.Commits {
				w.keys = append(w.keys, slices.Clone(op.Key))
			}
		}
	}
}

const (
	// fewOwnConflicts is the number of consecutive conflicts from which Err reports them. Fewer can
	// be a coincidence, when another goroutine writes the same key.
	fewOwnConflicts = 3
	// manyOwnConflicts is the number of consecutive conflicts that triggers a warning. An Update
	// without a deadline would otherwise retry forever, and never report the error.
	manyOwnConflicts = 10
)

// OwnConflicts counts the consecutive conflicts that one Update appears to have with itself.
type OwnConflicts struct {
	count int
	key   []byte // internal key of the latest conflict
}

// Conflicted must be called after each conflict, with the writes that were recorded while the
// function ran. It reports whether the caller should log a warning.
func (c *OwnConflicts) Conflicted(tx *Transaction, written *OwnWatch) (warn bool) {
	i := slices.IndexFunc(written.keys, tx.HasRead)
	if i < 0 {
		c.count = 0
		return false
	}
	c.count++
	c.key = written.keys[i]
	return c.count == manyOwnConflicts
}

// Err explains repeated conflicts with writes through the DB. It returns nil if there were fewer
// than fewOwnConflicts in a row.
func (c *OwnConflicts) Err() error {
	if c.count < fewOwnConflicts {
		return nil
	}
	return fmt.Errorf("key %s, which the function reads, was written through the same DB during each attempt. "+
		"If the function writes it, that is a conflict with itself: write it through tx. "+
		"If other goroutines do, they starve it: make the function shorter, or guard the key with a lock", keyspace.Describe(c.key))
}
