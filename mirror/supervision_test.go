package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// A process can take over a mirror from a busy process.
func TestTakeOverWhileBusy(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		stop := p.start(mirror.Options{})
		writing, end := context.WithCancel(p.ctx)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			for i := 0; writing.Err() == nil; i++ {
				p.put(p.source, fmt.Sprint(i%100), fmt.Sprint(i))
				time.Sleep(5 * time.Millisecond)
			}
		}()

		for range 5 {
			time.Sleep(100 * time.Millisecond)
			next := p.start(mirror.Options{})
			time.Sleep(time.Second)
			if err := stop(); !errors.Is(err, mirror.ErrTakenOver) {
				p.t.Errorf("the previous process: got %v, want ErrTakenOver", err)
			}
			stop = next
		}

		end()
		<-ended
		p.wantSame("")
		if err := stop(); !errors.Is(err, context.Canceled) {
			p.t.Errorf("got %v, want context.Canceled", err)
		}
	})
}

// If two processes start a mirror at the same time, the later process continues.
func TestConcurrentFirstRuns(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a", "1")
		p.put(p.target, "a", "1")

		var other error
		begin := sync.OnceFunc(func() { other = p.once(mirror.Options{}) })
		// first called by the comparison before the copy
		err := p.once(mirror.Options{MapValue: func(_, value []byte) []byte {
			begin()
			return value
		}})

		if err != nil || other != nil {
			p.t.Errorf("got %v and %v, want no errors", err, other)
		}
	})
}

// A replication cycle is detected, whatever the order in which its mirrors start.
func TestCycleCreatedLater(t *testing.T) {
	run(t, 1, func(p *pair) {
		third := skifftest.New(p.t, 1).Client()
		ended := make(chan error, 3)
		ctx, cancel := context.WithCancel(p.ctx)
		defer cancel()
		start := func(from, to *skiff.DB) {
			go func() { ended <- mirror.Run(ctx, from, mirror.Cluster(to), mirror.Options{}) }()
			time.Sleep(time.Second)
		}

		start(p.source, p.target)
		start(third, p.source)
		start(p.target, third)

		if err := <-ended; !errors.Is(err, mirror.ErrOverlap) {
			p.t.Errorf("got %v, want ErrOverlap", err)
		}

		cancel()
		<-ended
		<-ended
	})
}

// Near does not wait for keys that are not mirrored, or for an unreachable copy.
func TestNearFallsBackWithoutWaiting(t *testing.T) {
	run(t, 1, func(p *pair) {
		stop := p.start(mirror.Options{Prefix: []byte("a/")})
		p.put(p.source, "a/1", "1")
		p.wantSame("a/")

		db := mirror.DB(p.target, p.source, []byte("a/"))
		get := func(key string, most time.Duration) {
			p.t.Helper()
			begun := time.Now()
			if _, err := db.Get([]byte(key), nil); err != nil || time.Since(begun) > most {
				p.t.Errorf("%s: %v, after %v, want the key within %v", key, err, time.Since(begun), most)
			}
		}

		get("a/1", time.Second)
		require.NoError(p.t, db.Put([]byte("b"), nil, nil))
		get("a/1", time.Second)
		get("b", time.Second)

		if got := pairsOf(
			p.t, db.NewIterator(&util.Range{Start: []byte("a/2"), Limit: []byte("a/1")}, nil),
		); len(got) != 0 {
			p.t.Errorf("a range that ends before it begins has %q, want none", got)
		}

		p.to.Kill(0)
		get("a/1", 2*mirror.Patience)
		_ = stop()
	})
}

// If the target is replaced by a new cluster, a running mirror stops instead of waiting for the old
// cluster.
func TestTargetIsReplaced(t *testing.T) {
	run(t, 1, func(p *pair) {
		ended := make(chan error, 1)
		go func() { ended <- mirror.Run(p.ctx, p.source, mirror.Cluster(p.target), mirror.Options{}) }()
		p.put(p.source, "a", "1")
		p.wantSame("")

		p.to.Kill(0)
		p.to.Wipe(0)
		p.to.Restart(0)

		select {
		case err := <-ended:
			if err == nil {
				p.t.Error("got no error, want one")
			}
		case <-time.After(10 * time.Minute):
			p.t.Error("the mirror waits for a cluster that is gone")
		}
	})
}
