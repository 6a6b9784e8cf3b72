package web

import (
	"context"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"
)

// disconnectedWrites holds the running writes whose clients have disconnected. They continue,
// because a client may only have half-closed its connection. But they must not overwrite that
// client's next write, so the next write of one of their keys cancels them first. The cluster then
// orders them like any write with an unknown outcome. The zero value is empty.
type disconnectedWrites struct {
	mu    sync.Mutex
	byKey map[string]map[*runningWrite]bool
}

// runningWrite is the write of one request.
type runningWrite struct {
	batch    *leveldb.Batch
	cancel   context.CancelFunc
	returned chan struct{}
}

// begin cancels the disconnected writes of the keys in batch, and tracks the new write. request is
// the context of its request, and cancel cancels it. Call end when the write has returned.
func (d *disconnectedWrites) begin(
	request context.Context, batch *leveldb.Batch, cancel context.CancelFunc,
) (end func()) {
	for earlier := range d.overlapping(batch) {
		earlier.cancel()
		<-earlier.returned // at once: a canceled write waits for nothing
	}

	w := &runningWrite{batch: batch, cancel: cancel, returned: make(chan struct{})}
	added := make(chan struct{})
	stop := context.AfterFunc(request, func() {
		d.add(w)
		close(added)
	})
	return func() {
		close(w.returned)
		if !stop() {
			<-added
			d.remove(w)
		}
	}
}

// overlapping returns the disconnected writes that share a key with batch.
func (d *disconnectedWrites) overlapping(batch *leveldb.Batch) map[*runningWrite]bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.byKey) == 0 {
		return nil
	}

	writes := map[*runningWrite]bool{}
	eachKey(batch, func(key []byte) {
		for w := range d.byKey[string(key)] {
			writes[w] = true
		}
	})
	return writes
}

func (d *disconnectedWrites) add(w *runningWrite) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byKey == nil {
		d.byKey = map[string]map[*runningWrite]bool{}
	}

	eachKey(w.batch, func(key []byte) {
		if d.byKey[string(key)] == nil {
			d.byKey[string(key)] = map[*runningWrite]bool{}
		}
		d.byKey[string(key)][w] = true
	})
}

func (d *disconnectedWrites) remove(w *runningWrite) {
	d.mu.Lock()
	defer d.mu.Unlock()
	eachKey(w.batch, func(key []byte) {
		delete(d.byKey[string(key)], w)
		if len(d.byKey[string(key)]) == 0 {
			delete(d.byKey, string(key))
		}
	})

	if len(d.byKey) == 0 {
		d.byKey = nil // a map keeps the memory of its largest size
	}
}

// eachKey calls visit for the key of each put and deletion.
func eachKey(batch *leveldb.Batch, visit keyVisitor) {
	_ = batch.Replay(visit) // it never fails
}

// keyVisitor implements [leveldb.BatchReplay].
type keyVisitor func(key []byte)

func (v keyVisitor) Put(key, _ []byte) { v(key) }
func (v keyVisitor) Delete(key []byte) { v(key) }
