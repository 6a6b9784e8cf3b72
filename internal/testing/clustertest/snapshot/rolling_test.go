package snapshot_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// All nodes go through two graceful rolling restarts, as for an upgrade. No caller gets an error,
// either on a client or on a node that keeps running. Calls only take longer.
func TestRollingRestart(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, mode := range clustertest.StoreModes[:2] {
		t.Run(mode.Name, func(t *testing.T) {
			t.Parallel()
			c := clustertest.New(t, 3, mode.Change)
			r := &rolling{c: c, grown: make(chan struct{}, 1)}
			var remotes [4]*skiff.DB
			for n := range remotes {
				remotes[n] = clustertest.Dial(c)
				defer remotes[n].Close()
			}

			ctx, stop := context.WithCancel(context.Background())
			var callers sync.WaitGroup
			defer callers.Wait()
			defer stop()
			for i := range c.Nodes {
				for n := range 2 {
					callers.Go(func() { r.call(ctx, fmt.Sprintf("node %d caller %d", i, n), r.onNode(i)) })
				}
			}
			for n, remote := range remotes {
				callers.Go(func() {
					r.call(ctx, fmt.Sprintf("client %d", n), func(work func(db *skiff.DB, remote bool)) { work(remote, true) })
				})
			}

			for range 2 {
				for i := range c.Nodes {
					r.await(30)
					r.restart(i)
				}
			}
			r.await(30)

			stop()
			callers.Wait()
			c.WaitReady()
			c.WantSameState()
		})
	}
}

// rolling is the load during a rolling restart.
type rolling struct {
	c     *clustertest.Cluster
	pause [3]sync.RWMutex // locked for writing while a node restarts
	calls atomic.Int64
	grown chan struct{} // signaled when calls increases
}

// await waits until n more calls have succeeded.
func (r *rolling) await(n int64) {
	r.c.T.Helper()
	ctx := clustertest.Context(r.c.T)
	for target := r.calls.Load() + n; r.calls.Load() < target; {
		select {
		case <-r.grown:
		case <-ctx.Done():
			r.c.T.Fatalf("after %d calls: %v", r.calls.Load(), context.Cause(ctx))
		}
	}
}

func (r *rolling) done() {
	r.calls.Add(1)
	select {
	case r.grown <- struct{}{}:
	default:
	}
}

// restart restarts a node, and waits until it is ready.
func (r *rolling) restart(i int) {
	r.c.T.Helper()
	r.pause[i].Lock()
	defer r.pause[i].Unlock()
	r.c.Stop(i)
	r.await(30) // the other nodes keep serving
	r.c.Start(i)
	if err := r.c.Node(i).WaitReady(clustertest.Context(r.c.T)); err != nil {
		r.c.T.Fatalf("node %d: %v", i, err)
	}
}

// onNode returns a runner for in-process callers of node i, which pause only while that node
// restarts.
func (r *rolling) onNode(i int) func(work func(db *skiff.DB, remote bool)) {
	return func(work func(db *skiff.DB, remote bool)) {
		r.pause[i].RLock()
		defer r.pause[i].RUnlock()
		work(r.c.Node(i).DB(), false)
	}
}

// call runs all kinds of reads and writes until ctx is canceled, and checks that it reads its own
// writes.
func (r *rolling) call(ctx context.Context, name string, on func(func(*skiff.DB, bool))) {
	for n := 1; ctx.Err() == nil; n++ {
		for what, call := range map[string]func(db *skiff.DB, name, value string) error{
			"put and get": putAndGet, "batch": writeBatch, "transaction": countUp, "iterate": iterate,
		} {
			on(func(db *skiff.DB, remote bool) {
				err := call(db, name, strconv.Itoa(n))
				reads := what == "iterate" || what == "transaction"
				for remote && reads && errors.Is(err, skiff.ErrViewLost) { // the node with the view has stopped
					err = call(db, name, strconv.Itoa(n))
				}
				if err != nil {
					r.c.T.Errorf("%s: %s %d: %v", name, what, n, err)
				}
				r.done()
			})
		}
	}
}

func putAndGet(db *skiff.DB, name, value string) error {
	key := []byte(name)
	if err := db.Put(key, []byte(value), nil); err != nil {
		return err
	}
	got, err := db.Get(key, nil)
	return wantGot(value, got, err)
}

// wantGot checks a value that a caller has written itself.
func wantGot(want string, got []byte, err error) error {
	if err == nil && string(got) != want {
		err = fmt.Errorf("it has %q, want %q", got, want)
	}
	return err
}

// batchKeys returns the keys that a caller writes in one batch.
func batchKeys(name string) [3][]byte {
	var keys [3][]byte
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "%s/%d", name, i)
	}
	return keys
}

func writeBatch(db *skiff.DB, name, value string) error {
	var b leveldb.Batch
	for _, key := range batchKeys(name) {
		b.Put(key, []byte(value))
	}
	if err := db.Write(&b, nil); err != nil {
		return err
	}
	got, err := db.Get(batchKeys(name)[2], nil)
	return wantGot(value, got, err)
}

// countUp increments a counter in a transaction. No other caller uses the same counter.
func countUp(db *skiff.DB, name, value string) error {
	key := []byte(name + " counts")
	tr, err := db.OpenTransaction()
	if err != nil {
		return err
	}
	defer tr.Discard()
	n := 0
	switch count, err := tr.Get(key, nil); {
	case err == nil:
		n, _ = strconv.Atoi(string(count))
	case err != leveldb.ErrNotFound:
		return err
	}
	if err := tr.Put(key, []byte(strconv.Itoa(n+1)), nil); err != nil {
		return err
	}
	if err := tr.Commit(); err != nil {
		return err
	}
	got, err := db.Get(key, nil)
	return wantGot(value, got, err)
}

// iterate checks that an iterator sees the keys of one batch with the same value.
func iterate(db *skiff.DB, name, _ string) error {
	it := db.NewIterator(util.BytesPrefix([]byte(name+"/")), nil)
	defer it.Release()
	values := map[string]bool{}
	count := 0
	for ; it.Next(); count++ {
		values[string(it.Value())] = true
	}
	if err := it.Error(); err != nil {
		return err
	}
	if len(values) > 1 || count != 0 && count != 3 {
		return fmt.Errorf("%d pairs with the values %v", count, values)
	}
	return nil
}
