package web

import (
	"context"
	"net/http"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"
)

// disconnectedWrites holds the running writes whose clients have disconnected. They continue,
// because a client may only have half-closed its connection. But they must not overwrite that
// client's next write, so its next write of one of their keys cancels them first. The cluster then
// orders them like any write with an unknown outcome. The zero value is empty.
//
// A write of other keys cancels nothing: half-closing clients that share a token would make most of
// each other's writes fail.
type disconnectedWrites struct {
	mu    sync.Mutex
	byKey map[clientKey]map[*runningWrite]bool
}

// credentials identify a client across its connections. Its address does not, behind a proxy.
type credentials struct{ authorization, role string }

// clientKey is a key as one client writes it. No client can cancel the writes of another.
type clientKey struct {
	client credentials
	key    string
}

// runningWrite is the write of one request.
type runningWrite struct {
	client   credentials
	batch    *leveldb.Batch
	cancel   context.CancelFunc
	returned chan struct{}
}

// begin cancels the client's disconnected writes of the keys in batch, and tracks the new write,
// which cancel cancels. Call end when the write has returned.
func (d *disconnectedWrites) begin(r *http.Request, batch *leveldb.Batch, cancel context.CancelFunc) (end func()) {
	role, _ := roleOf(r)
	client := credentials{r.Header.Get("Authorization"), role}
	w := &runningWrite{client: client, batch: batch, cancel: cancel, returned: make(chan struct{})}

	for earlier := range d.overlapping(w) {
		earlier.cancel()
		<-earlier.returned // at once: a canceled write waits for nothing
	}

	added := make(chan struct{})
	stop := context.AfterFunc(r.Context(), func() {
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

// overlapping returns the disconnected writes that share their client and a key with next.
func (d *disconnectedWrites) overlapping(next *runningWrite) map[*runningWrite]bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.byKey) == 0 {
		return nil
	}

	writes := map[*runningWrite]bool{}
	next.eachKey(func(key clientKey) {
		for w := range d.byKey[key] {
			writes[w] = true
		}
	})
	return writes
}

func (d *disconnectedWrites) add(w *runningWrite) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byKey == nil {
		d.byKey = map[clientKey]map[*runningWrite]bool{}
	}

	w.eachKey(func(key clientKey) {
		if d.byKey[key] == nil {
			d.byKey[key] = map[*runningWrite]bool{}
		}
		d.byKey[key][w] = true
	})
}

func (d *disconnectedWrites) remove(w *runningWrite) {
	d.mu.Lock()
	defer d.mu.Unlock()
	w.eachKey(func(key clientKey) {
		delete(d.byKey[key], w)
		if len(d.byKey[key]) == 0 {
			delete(d.byKey, key)
		}
	})

	if len(d.byKey) == 0 {
		d.byKey = nil // a map keeps the memory of its largest size
	}
}

// eachKey calls visit for the key of each put and deletion.
func (w *runningWrite) eachKey(visit func(clientKey)) {
	_ = w.batch.Replay(keyVisitor(func(key []byte) { visit(clientKey{w.client, string(key)}) })) // it never fails
}

// keyVisitor implements [leveldb.BatchReplay].
type keyVisitor func(key []byte)

func (v keyVisitor) Put(key, _ []byte) { v(key) }
func (v keyVisitor) Delete(key []byte) { v(key) }
