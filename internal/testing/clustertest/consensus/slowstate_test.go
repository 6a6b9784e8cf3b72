package consensus_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// slowJournal is a state store's journal that takes perByte for each byte.
type slowJournal struct {
	leveldb.Writer
	perByte *atomic.Int64 // a time.Duration
}

func (j slowJournal) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(int64(len(b)) * j.perByte.Load()))
	return j.Writer.Write(b)
}

// startWithSlowState starts three nodes with the default timing. Each state machine applies
// bytesPerSecond, while the log and the network take no time.
func startWithSlowState(t *testing.T, bytesPerSecond int) (leader, follower *clustertest.Node) {
	perByte := new(atomic.Int64)
	c := clustertest.Inspect(t, 3, func(_ int, s *clustertest.Start) {
		s.Timing = skiff.Timing{}
		s.Context = disk.With(s.Context, stateDisk{disk.Memory{}, func(files storage.Files, fd leveldb.FileDesc) (leveldb.Writer, error) {
			w, err := files.Create(fd)
			if err != nil || fd.Type != leveldb.TypeJournal {
				return w, err
			}
			return slowJournal{w, perByte}, nil
		}})
	})
	for i, n := range c.Nodes {
		c.Put(i, "v")
		if n.Leader() == n.Address() {
			leader, follower = n, c.Nodes[(i+1)%3]
		}
	}
	perByte.Store(int64(time.Second) / int64(bytesPerSecond))
	t.Cleanup(func() { perByte.Store(0) })
	return leader, follower
}

// The invariant of docs/internals/failures.md#overload also holds if the state machine is the bottleneck.
func TestOverloadOfASlowStateMachine(t *testing.T) {
	testmode.OnlyFull(t)
	const capacity, valueSize, phase = 150, 2000, 10 * time.Second
	for _, at := range []string{"leader", "follower"} {
		t.Run(at, func(t *testing.T) {
			if at == "follower" {
				testmode.OnlyDeep(t)
			}
			clustertest.Bubble(t, func(t *testing.T) {
				leader, follower := startWithSlowState(t, capacity*valueSize)
				db, term := map[string]*clustertest.Node{"leader": leader, "follower": follower}[at].DB(), leader.Term()
				put := func(ctx context.Context) error {
					return db.WithContext(ctx).Put(fmt.Append(nil, rand.Int()), payload.Incompressible(valueSize), nil)
				}
				load.Open(capacity/2, time.Second, time.Second, put)

				calls := load.Open(3*capacity, phase, time.Second, put)
				goodput := float64(len(calls.Succeeded())) / phase.Seconds() / capacity
				t.Logf("the goodput is %.2f: %v", goodput, calls)
				if goodput < 0.7 || calls.Quantile(1) > time.Second {
					t.Errorf("got a goodput of %.2f and %v; want 0.7, and no call beyond its deadline", goodput, calls)
				}

				fell := time.Now().Add(-time.Second) // Open has waited for the last deadline
				if after := load.Open(capacity/2, 3*time.Second, time.Second, put).
					Since(fell.Add(2 * time.Second)); len(after.Failed()) > 0 {
					t.Errorf("after the overload: %v; want no failure", after)
				}
				if got := leader.Term(); got != term {
					t.Errorf("the term is %d, want still %d", got, term)
				}
			})
		})
	}
}
