package txn

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// DirectWrites records writes that bypass a running transaction, to detect self-conflicts. A
// self-conflict happens when the function passed to Update reads a key in the transaction, and then
// writes that key directly through the DB. Every attempt then invalidates its own read set. The
// zero value is ready to use.
type DirectWrites struct {
	recorderCount atomic.Int32 // len(recorders), readable without mu

	mu        sync.Mutex
	recorders map[*WriteRecorder]struct{}
}

// WriteRecorder collects the internal keys that are written through a DB while one function runs.
type WriteRecorder struct {
	IncludeCommits bool // also record the keys that other transactions commit
	keys           [][]byte
}

// maxRecordedKeys limits the keys in one WriteRecorder.
const maxRecordedKeys = 100

// StartRecording adds the keys of all later writes to r, until StopRecording is called.
func (d *DirectWrites) StartRecording(r *WriteRecorder) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.recorders == nil {
		d.recorders = map[*WriteRecorder]struct{}{}
	}
	d.recorders[r] = struct{}{}
	d.recorderCount.Add(1)
}

// StopRecording stops adding the keys of writes to r.
func (d *DirectWrites) StopRecording(r *WriteRecorder) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.recorders, r)
	d.recorderCount.Add(-1)
}

// Record adds the keys of ops to the active recorders. It must be called after each successful
// write through the DB. isCommit is true if the write is the commit of a transaction.
func (d *DirectWrites) Record(isCommit bool, ops []command.Op) {
	if d.recorderCount.Load() == 0 {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for r := range d.recorders {
		if isCommit && !r.IncludeCommits {
			continue
		}
		capacityLeft := maxRecordedKeys - len(r.keys)
		for _, op := range ops[:min(len(ops), capacityLeft)] {
			r.keys = append(r.keys, slices.Clone(op.Key))
		}
	}
}

const (
	// selfConflictsToReport is the number of consecutive self-conflicts from which Err reports them.
	// Fewer can be a coincidence, when another goroutine writes the same key.
	selfConflictsToReport = 3
	// selfConflictsToWarn is the number of consecutive self-conflicts that triggers a warning. An
	// Update without a deadline would otherwise retry forever, and never report the error.
	selfConflictsToWarn = 10
)

// SelfConflicts counts the consecutive attempts of one Update that had a conflict after a key in
// their read set was written directly through the DB; see [DirectWrites].
type SelfConflicts struct {
	count int
	key   []byte // internal key of the latest conflict
}

// RecordConflict must be called after each conflict of tx. It counts a self-conflict if tx has read
// one of the keys that were written while its function ran, and otherwise resets the count. It
// reports whether the caller should log a warning.
func (c *SelfConflicts) RecordConflict(tx *Transaction, written *WriteRecorder) (warn bool) {
	// Skiff itself writes the records of indexes, and no caller could write them through tx instead.
	i := slices.IndexFunc(written.keys, func(key []byte) bool { return !indexing.Space.Has(key) && tx.HasRead(key) })
	if i < 0 {
		c.count = 0
		return false
	}
	c.count++
	c.key = written.keys[i]
	return c.count == selfConflictsToWarn
}

// Err explains repeated conflicts with writes through the DB. It returns nil if there were fewer
// than selfConflictsToReport in a row.
func (c *SelfConflicts) Err() error {
	if c.count < selfConflictsToReport {
		return nil
	}
	return fmt.Errorf("key %s, which the function reads, was written through the same DB during each attempt. "+
		"If the function writes it, that is a conflict with itself: write it through tx. "+
		"If other goroutines do, they starve it: make the function shorter, or guard the key with a lock", keyspace.Describe(c.key))
}
