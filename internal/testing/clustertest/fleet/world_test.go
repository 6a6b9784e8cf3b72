package fleet_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

const (
	gracePeriod = 30 * time.Second // terminationGracePeriodSeconds
	callTimeout = 5 * time.Second  // of a call
	valueSize   = 256              // bytes
	machines    = 6                // machine i is in zone i%3
)

// workload is a Deployment or a StatefulSet (podManagementPolicy: Parallel), with a headless service that
// publishes unready pods too. Its disruption budget equals its maxUnavailable, but is at least 1.
type workload struct {
	name, region       string
	stateful           bool
	ungated            bool // a RollingUpdate without the feature gate MaxUnavailableStatefulSet
	replicas, revision int
	surge, unavailable func(replicas int) int
	options            func() skiff.Options
	volumes            map[int]*simdisk.Disk // by ordinal
	pods               []*pod                // all that have ever existed
}

func fixed(n int) func(int) int { return func(int) int { return n } }
func quarterUp(n int) int       { return (n + 3) / 4 }
func quarterDown(n int) int     { return n / 4 }

// pod is a pod. world.mu guards the fields that change.
type pod struct {
	set                        *workload
	address                    string
	volume                     *simdisk.Disk // nil in a Deployment
	ordinal, machine, revision int
	rank                       int // the lowest is deleted first
	created, deleted           time.Time
	partitionedUntil           time.Time
	ready, evicted             bool
	terminating                bool
	lost                       bool // its machine has failed
	sigterm                    chan struct{}
	process                    *container // nil while none runs
}

func (p *pod) zone() string { return string(rune('a' + p.machine%3)) }
func (p *pod) active() bool { return p.deleted.IsZero() && !p.terminating }
func (p *pod) runs() bool   { return p.active() && !p.lost }

// container is one run of a pod's container.
type container struct {
	node         *skiff.Node
	volume       *simdisk.Disk // may be nil
	killed       chan struct{}
	dead, silent atomic.Bool // a silent process does not even reset its connections
}

func (p *container) kill(silent bool) {
	if p != nil && !p.dead.Load() {
		p.silent.Store(silent)
		p.dead.Store(true)
		if p.volume != nil {
			p.volume.Crash()
		}
		close(p.killed)
	}
}

type world struct {
	t                     *testing.T
	net                   *memnet.Network
	begun                 time.Time
	script                *rand.Rand    // chooses the steps
	lag                   time.Duration // of DNS
	spread                time.Duration // of the times at which pods that are deleted together call Stop
	order                 int           // which pods a Deployment deletes first: the oldest, the newest, or any
	policy                skiff.Placement
	tls                   *skiff.TLS    // nil for plain connections
	truncate              bool          // logs are short, so new pods need a snapshot transfer
	delay                 time.Duration // of each network link
	failedAt, recoveredAt time.Time     // of the latest failure
	running               sync.WaitGroup
	dials                 atomic.Int64 // connection attempts of all pods
	finished              chan struct{}

	mu        sync.Mutex
	rnd       *rand.Rand // chooses everything that depends on timing
	sets      []*workload
	byAddress map[string]*pod
	isolated  *pod // partitioned from all others, or nil
	freeIPs   []string
	usedIPs   int
	downUntil [machines]time.Time // no pod is scheduled there before
	clusterID string
	keys      int
	acked     []string
	lastAck   time.Time
	slowest   struct{ call, stop time.Duration }
	failures  map[string]string // the first of each kind
	trace     []string
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{
		t:         t,
		net:       memnet.NewSeeded(seed),
		begun:     time.Now(),
		lastAck:   time.Now(),
		script:    rand.New(rand.NewPCG(seed, 1)),
		rnd:       rand.New(rand.NewPCG(seed, 2)),
		finished:  make(chan struct{}),
		byAddress: map[string]*pod{},
		failures:  map[string]string{},
		policy:    skiff.Placement{Voters: 3, Survive: skiff.SurviveZone, RemoveAfter: time.Minute},
	}
	w.setLinks(250 * time.Microsecond)
	w.lag, w.order = time.Duration(1+w.script.IntN(5))*time.Second, w.script.IntN(3)
	w.spread = []time.Duration{time.Millisecond, 20 * time.Millisecond, time.Second}[seed%3]
	if w.truncate = seed%2 == 0; w.truncate {
		w.step("short logs")
	}
	if seed%4 == 1 {
		w.step("TLS")
		authority := clustertest.NewAuthority(t)
		w.tls = authority.Files(authority.Member([]string{"member"}, 24*time.Hour))
		w.tls.MemberName = "member"
	}
	return w
}

func (w *world) setLinks(delay time.Duration) {
	w.delay = delay
	w.net.SetLinks(memnet.Link{Delay: delay})
}

// close kills all pods, and reports the failures.
func (w *world) close() {
	w.mu.Lock()
	close(w.finished)
	for _, p := range w.byAddress {
		p.process.kill(false)
	}
	w.mu.Unlock()
	w.running.Wait()
	time.Sleep(2 * time.Minute) // for the timers of faults and abandoned connections
	for _, kind := range slices.Sorted(maps.Keys(w.failures)) {
		w.t.Errorf("[%s] %s", kind, w.failures[kind])
	}
	w.t.Logf("%d writes; slowest call %v; slowest Stop %v; steps: %s", len(w.acked),
		w.slowest.call.Round(time.Millisecond), w.slowest.stop.Round(time.Millisecond), strings.Join(w.trace, "; "))
}

func (w *world) now() string { return fmt.Sprintf("%.3f", time.Since(w.begun).Seconds()) }

func (w *world) logf(format string, args ...any) {
	if *logLevel > 0 {
		fmt.Println(w.now(), fmt.Sprintf(format, args...))
	}
}

func (w *world) step(format string, args ...any) {
	w.logf("STEP "+format, args...)
	w.trace = append(w.trace, fmt.Sprintf("%.0fs ", time.Since(w.begun).Seconds())+fmt.Sprintf(format, args...))
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) fail(kind, format string, args ...any) {
	w.logf("FAILURE "+kind+": "+format, args...)
	w.locked(func() { w.failures[kind] = cmp.Or(w.failures[kind], "at "+w.now()+": "+fmt.Sprintf(format, args...)) })
}

func between(r *rand.Rand, from, to time.Duration) time.Duration {
	return from + time.Duration(r.Int64N(int64(to-from)))
}
