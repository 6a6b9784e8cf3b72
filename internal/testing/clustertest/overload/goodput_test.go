package overload_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/web"
)

// ramp is an open load of 0.5, 1.2, 3 and again 0.5 times a capacity, without a pause.
type ramp struct {
	capacity float64       // calls per second
	timeout  time.Duration // of each call; default 1 s
	phase    time.Duration // the duration of each overload; default 15 s
	recovery time.Duration // how long after the overload new calls may fail; default 2 s
	goodput  float64       // the least successful calls under overload, as a share of the capacity
}

// invariant is the promise of docs/internals/failures.md.
var invariant = ramp{capacity: capacity, goodput: 0.7}

func (r ramp) with(change func(*ramp)) ramp { change(&r); return r }

// offer runs a ramp. It checks the goodput, that each call returns at its deadline, that no call
// fails after the recovery, and that the leader stays.
func (c *cluster) offer(r ramp, op load.Op) {
	c.t.Helper()
	timeout, phase := cmp.Or(r.timeout, time.Second), cmp.Or(r.phase, 15*time.Second)
	recovery := cmp.Or(r.recovery, 2*time.Second)
	term := c.Node(c.leader).Term()
	c.wantHealthy(load.Open(r.capacity/2, 2*time.Second, timeout, op), timeout)

	began, factors := time.Now(), []float64{1.2, 3, 0.5}
	phases := make([]load.Calls, len(factors))
	var running sync.WaitGroup
	for i, d := range []time.Duration{phase, phase, recovery + 3*time.Second} {
		running.Go(func() { phases[i] = load.Open(factors[i]*r.capacity, d, timeout, op) })
		time.Sleep(d)
	}
	running.Wait()

	all := slices.Concat(phases...)
	for i, factor := range factors[:2] {
		ended := all.Succeeded().Where(func(call load.Call) bool { return int(call.Began.Add(call.Took).Sub(began)/phase) == i })
		goodput := float64(len(ended)) / phase.Seconds() / r.capacity
		c.t.Logf("at %.1f times the capacity, the goodput is %.2f: %v", factor, goodput, ended)
		if goodput < r.goodput {
			c.t.Errorf("at %.1f times the capacity, the goodput is %.2f of it, want %.2f", factor, goodput, r.goodput)
		}
	}
	if longest := all.Quantile(1); longest > timeout && r.goodput > 0 {
		c.t.Errorf("a call took %v, want at most its timeout of %v", longest, timeout)
	}
	c.wantHealthy(all.Since(began.Add(2*phase+recovery)), timeout)
	if got := c.Node(c.leader).Term(); got != term {
		c.t.Errorf("the term is %d, want still %d", got, term)
	}
}

// The links between the members are the bottleneck, wherever the callers are.
func TestGoodputByCaller(t *testing.T) {
	run(t, []scenario{
		{"leader", narrow, true, func(c *cluster) { c.offer(invariant, put(valueSize, c.atLeader())) }},
		{"follower", narrow, false, func(c *cluster) { c.offer(invariant, put(valueSize, c.atFollower())) }},
		{"all members", narrow, true, func(c *cluster) { c.offer(invariant, put(valueSize, c.atAll()...)) }},
		{"one client", narrow, false, func(c *cluster) { c.offer(invariant, put(valueSize, c.Client())) }},
		{"20 clients", narrow, false, func(c *cluster) { c.offer(invariant, put(valueSize, c.dial(20)...)) }},
		{"200 clients", narrow, false, func(c *cluster) { c.offer(invariant, put(valueSize, c.dial(200)...)) }},
	})
}

func TestGoodputByBottleneck(t *testing.T) {
	large := invariant.with(func(r *ramp) { r.capacity, r.phase = capacity/8.0, 30*time.Second })
	runAlways(t, []scenario{
		{"distant members", skifftest.Link{Delay: 50 * ms, Bandwidth: tenMbit}, false, func(c *cluster) {
			c.offer(invariant.with(func(r *ramp) { r.phase = 30 * time.Second }), put(valueSize, c.atLeader()))
		}},
		{"disks", near, false, func(c *cluster) {
			op := put(100, c.dial(200)...)
			c.slowDisks(200 * ms) // raft stores at most 64 entries per sync
			// The leader learns the new round trip. TestSlowerClusterIsNotThrottled covers that time.
			load.Closed(1, 3*time.Second, defaultTimeout, op)
			c.offer(invariant.with(func(r *ramp) { r.capacity, r.timeout = 320, 2*time.Second }), op)
		}},
		{"a client's uplink", near, true, func(c *cluster) {
			op := put(valueSize, c.Client())
			for _, i := range c.Members() {
				c.SetLink(skifftest.Client, i, narrow)
			}
			c.offer(invariant.with(func(r *ramp) { r.phase = testmode.Sample(5*time.Second, r.phase) }), op)
		}},
		{"values of 64 KiB", narrow, false, func(c *cluster) { c.offer(large, put(64<<10, c.atLeader())) }},
		{"values of 64 KiB beside small ones", narrow, false, func(c *cluster) {
			c.beside(20, 70*time.Second, time.Second, put(100, c.atLeader()))
			// Large writes pause for half of the time, so half of the capacity is all that they get.
			c.offer(large.with(func(r *ramp) { r.capacity /= 2 }), put(64<<10, c.dial(20)...))
		}},
	})
}

func TestGoodputByTimeout(t *testing.T) {
	// These callers have no deadline that Skiff could see.
	canceling := invariant.with(func(r *ramp) { r.timeout = time.Minute })
	run(t, []scenario{
		{"default timeout", narrow, false, func(c *cluster) {
			value, random := payload.Incompressible(valueSize), seeded(1)
			c.offer(canceling.with(func(r *ramp) { r.phase = time.Minute }), func(context.Context) error {
				return c.DB(random(3)).Put([]byte("k"), value, nil)
			})
		}},
		{"deadline of 300 ms", narrow, false, func(c *cluster) {
			c.offer(invariant.with(func(r *ramp) { r.timeout = 300 * ms }), put(valueSize, c.atAll()...))
		}},
		{"canceled at random", narrow, false, func(c *cluster) {
			c.offer(canceling, canceled(200*ms, 2*time.Second, put(valueSize, c.atLeader())))
		}},
		{"three tries without a backoff", narrow, false, func(c *cluster) {
			try := canceled(time.Second, time.Second, put(valueSize, c.Client()))
			c.offer(canceling, func(ctx context.Context) error {
				err := try(ctx)
				for retries := 0; err != nil && retries < 2; retries++ {
					err = try(ctx)
				}
				return err
			})
		}},
		{"HTTP with the clients' timeout", narrow, false, func(c *cluster) {
			handler, value := web.Handler(c.atLeader(), web.Options{Anonymous: c.atLeader(), Timeout: time.Second}), payload.Incompressible(valueSize)
			c.offer(canceling, canceled(time.Second, time.Second, func(ctx context.Context) error {
				w := httptest.NewRecorder()
				handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPut, "http://localhost/kv/k", bytes.NewReader(value)))
				if w.Code/100 != 2 {
					return fmt.Errorf("status %d", w.Code)
				}
				return ctx.Err()
			}))
		}},
	})
}

// These queues lose goodput under overload, but must recover when the load falls.
func TestOtherQueuesRecover(t *testing.T) {
	recovers := func(c *cluster, op load.Op) {
		const d = 2 * time.Second
		measured := float64(len(load.Closed(8, d, defaultTimeout, op).Succeeded())) / d.Seconds()
		c.offer(ramp{capacity: measured, phase: 4 * time.Second, recovery: 6 * time.Second}, op)
	}
	apart := skifftest.Link{Delay: 10 * ms}
	run(t, []scenario{
		{"hot key", apart, false, func(c *cluster) {
			recovers(c, func(ctx context.Context) error {
				return c.atLeader().Update(ctx, func(tx *skiff.Tx) error {
					_, err := tx.Has([]byte("hot"))
					return cmp.Or(err, tx.Put([]byte("hot"), nil))
				})
			})
		}},
		{"contended lock", apart, true, func(c *cluster) {
			recovers(c, func(ctx context.Context) error {
				jobLock, err := lock.Take(ctx, c.atLeader(), "job", lock.Options{TTL: 5 * time.Second})
				if err != nil {
					return err
				}
				return jobLock.Close(c.t.Context())
			})
		}},
		{"reads over a narrow link", near, false, func(c *cluster) {
			db := c.Client()
			clustertest.MustPut(c.t, db, "k", string(payload.Incompressible(valueSize)))
			for _, i := range c.Members() {
				c.SetLink(i, skifftest.Client, narrow)
			}
			recovers(c, func(ctx context.Context) error {
				_, err := db.WithContext(ctx).Get([]byte("k"), nil)
				return err
			})
		}},
	})
}
