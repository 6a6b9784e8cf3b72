package fleet_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/node/lifecycle"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/payload"
)

// kubelet runs a pod's container, and restarts it until the pod is deleted.
func (w *world) kubelet(p *pod, wait time.Duration) {
	for restarts := 0; ; restarts++ {
		select {
		case <-time.After(wait):
		case <-p.sigterm:
		case <-w.finished:
		}
		process := &container{volume: p.volume, killed: make(chan struct{})}
		w.locked(func() {
			select {
			case <-w.finished:
				process = nil
			default:
			}
			if p.terminating || p.lost {
				process = nil
			}
			p.process = process
			if p.terminating && !p.lost {
				w.remove(p)
			}
		})
		if process == nil {
			return
		}
		w.program(p, process)
		w.locked(func() { p.ready, p.process = false, nil })
		wait = time.Second + time.Duration(min(restarts, 3))*10*time.Second
	}
}

// startNode starts the node of a pod's container.
func (w *world) startNode(p *pod, process *container) (*skiff.Node, error) {
	ctx, o := context.Background(), p.set.options()
	o.Region, o.Zone, o.InMemory, o.Placement, o.TLS = p.set.region, p.zone(), p.volume == nil, w.policy, w.tls
	if p.volume != nil {
		ctx, o.Dir = disk.With(ctx, p.volume), "volume"
	}
	o.Transport = transport{w.net.Host(p.address), w, process}
	o.StateOptions = &opt.Options{WriteBuffer: 128 << 10}
	if w.truncate {
		o.SnapshotThreshold, o.TrailingLogs, o.TransferRate, o.TransferChunkSize = 16, 8, 256<<10, 16<<10
	}
	if *logLevel > 1 {
		o.Logger = slog.New(slog.NewTextHandler(os.Stdout, nil))
	}
	node, err := skiff.New(p.address, o)
	if err != nil {
		return nil, err
	}
	return node, node.Start(ctx)
}

// program is the service. It follows Node.Run, but can be killed.
func (w *world) program(p *pod, process *container) {
	node, err := w.startNode(p, process)
	if err != nil {
		if !process.dead.Load() {
			w.fail("start", "%v", err)
		}
		return
	}
	w.locked(func() { process.node = node })
	ctx, cancel := context.WithCancel(context.Background())
	var tasks sync.WaitGroup
	tasks.Go(func() { w.probe(ctx, p, node) })
	tasks.Go(func() { w.call(ctx, p, process) })
	select {
	case <-p.sigterm:
	case <-process.killed:
	case <-node.Done():
		w.logf("%s exits: %v", p.address, node.Err())
	}
	begun := time.Now()
	cancel()
	stopping, stop := context.WithCancelCause(context.Background())
	defer stop(nil)
	go func() {
		select {
		case <-process.killed:
			stop(testhook.ErrCrash)
			_ = node.Stop(stopping)
		case <-stopping.Done():
		}
	}()
	tasks.Wait() // the call in flight
	o := p.set.options()
	stopCtx, cancelStop := context.WithTimeout(stopping, lifecycle.StopTimeout(o.LeaveOnStop, o.Nonvoter))
	defer cancelStop()
	err = node.Stop(stopCtx)
	if !process.dead.Load() {
		w.locked(func() { w.slowest.stop = max(w.slowest.stop, time.Since(begun)) })
		if err != nil && !errors.Is(err, skiff.ErrStillVoter) || time.Since(begun) > gracePeriod {
			w.fail("stop", "%s after %v: %v", p.address, time.Since(begun), err)
		}
	}
}

// probe is the readiness probe.
func (w *world) probe(ctx context.Context, p *pod, node *skiff.Node) {
	for syncutil.Sleep(ctx, 2*time.Second) {
		s := node.Stats()
		var first string
		w.locked(func() {
			p.ready = s.Ready && !p.lost
			if s.Ready {
				w.clusterID = cmp.Or(w.clusterID, s.ClusterID)
			}
			first = w.clusterID
		})
		if s.Ready && s.ClusterID != "" && s.ClusterID != first {
			w.fail("split", "%s is ready in a second cluster", p.address)
		}
	}
}

// call puts a new key and gets the latest key of any pod, as long as the pod is ready.
func (w *world) call(ctx context.Context, p *pod, process *container) {
	for pause := time.Second; syncutil.Sleep(ctx, pause); {
		var ready bool
		var key, latest string
		value := payload.Incompressible(valueSize)
		w.locked(func() {
			// The pauses keep the total near 1.5 puts a second.
			pause = between(w.rnd, 0, time.Duration(max(p.set.replicas, 3))*1300*time.Millisecond)
			w.keys++
			for i := range value {
				value[i] = byte(w.rnd.Uint32())
			}
			ready, key = p.ready, fmt.Sprint("k", w.keys)
			if len(w.acked) > 0 {
				latest = w.acked[len(w.acked)-1]
			}
		})
		if !ready {
			continue
		}

		timed := func(what string, f func(db *skiff.DB) error) bool {
			ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
			defer cancel()
			begun := time.Now()
			err := f(process.node.DB().WithContext(ctx))
			var partitioned bool
			w.locked(func() { partitioned = begun.Before(p.partitionedUntil) })
			if err != nil && !process.dead.Load() && !partitioned {
				w.fail("call", "%s at %s: %v", what, p.address, err)
			}
			if err == nil {
				w.locked(func() { w.slowest.call = max(w.slowest.call, time.Since(begun)) })
			}
			return err == nil
		}

		if !timed("put", func(db *skiff.DB) error { return db.Put([]byte(key), value, nil) }) {
			continue
		}
		w.locked(func() { w.acked, w.lastAck = append(w.acked, key), time.Now() })

		timed("get", func(db *skiff.DB) error {
			found, err := db.Has([]byte(cmp.Or(latest, key)), nil)
			if err == nil && !found {
				w.fail("lost", "%s lacks %s", p.address, latest)
			}
			return err
		})
	}
}
