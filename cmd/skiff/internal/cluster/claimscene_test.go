package cluster_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/skifftest"
)

// scene is a cluster with lasting faults.
type scene struct {
	*skifftest.Cluster
	t       *testing.T
	rnd     *rand.Rand
	voters  int      // a node with this number is a read replica
	idle    bool     // nothing is written between the faults and the experiments
	removes bool     // the experiment removes a voter, instead of stopping voters
	faults  []string // by node

	leaderIsNew bool // there was an election shortly before the claims, or during them

	mu     sync.Mutex
	advice map[int]string // by node: a text of the web UI that advises to restart it
}

// lastingFaults can hit node i, or its link to node j.
var lastingFaults = []struct {
	name   string
	inject func(s *scene, i, j int)
}{
	{"kill", func(s *scene, i, _ int) { s.Kill(i) }},
	{"pause", func(s *scene, i, _ int) { s.Pause(i) }},
	{"isolate", (*scene).isolate},
	{"cut with ", func(s *scene, i, j int) { s.Cut(i, j); s.Cut(j, i) }},
	{"cut towards ", func(s *scene, i, j int) { s.Cut(i, j) }},
	{"MTU 1400", func(s *scene, i, _ int) { s.SetMTU(i, 1400) }},
	{"MTU 3000", func(s *scene, i, _ int) { s.SetMTU(i, 3000) }}, // enough for a status reply
	{"hung disk", func(s *scene, i, _ int) { s.SlowDisk(i, time.Hour) }},
	{"slow disk", func(s *scene, i, _ int) { s.SlowDisk(i, time.Second) }},
	{"full disk", func(s *scene, i, _ int) { s.SetDiskFree(i, 512<<10) }},
	{"wipe", func(s *scene, i, _ int) { s.Kill(i); s.Wipe(i); s.Restart(i) }},
	{"repair", (*scene).corrupt},
}

// newScene starts three or five voters with the default timeouts, perhaps a read replica, and perhaps
// a writer. It injects one to three faults, each into another node.
func newScene(t *testing.T, seed uint64) *scene {
	s := &scene{t: t, rnd: rand.New(rand.NewPCG(seed, 0)), advice: map[int]string{}}
	s.voters = []int{3, 3, 5}[s.rnd.IntN(3)]
	s.idle = s.rnd.IntN(4) == 0
	s.removes = s.rnd.IntN(3) == 0

	s.Cluster = skifftest.New(t, s.voters, skifftest.WithSeed(seed), skifftest.WithOptions(func(i int, o *skiff.Options) {
		o.Timing = skiff.Timing{}
		o.Nonvoter = i == s.voters
	}))
	if s.rnd.IntN(3) == 0 {
		s.Add()
	}
	s.Transfer(0) // so that the seed decides whether a fault hits the leader
	s.commits()

	nodes := len(s.Members())
	s.faults = make([]string, nodes)
	for _, i := range s.rnd.Perm(nodes)[:[]int{1, 1, 1, 2, 2, 3}[s.rnd.IntN(6)]] {
		j := (i + 1 + s.rnd.IntN(nodes-1)) % nodes
		fault := lastingFaults[s.rnd.IntN(len(lastingFaults))]
		fault.inject(s, i, j)
		if s.faults[i] = fault.name; strings.HasPrefix(fault.name, "cut") {
			s.faults[i] += strconv.Itoa(j)
		}
	}

	if !s.idle {
		var writer sync.WaitGroup
		t.Cleanup(writer.Wait)
		writer.Go(func() {
			for range syncutil.Every(t.Context(), 2*time.Second) {
				s.commitsWithin(5 * time.Second)
			}
		})
	}
	return s
}

func (s *scene) isolate(i, _ int) {
	for _, j := range s.Members() {
		if j != i {
			s.Cut(i, j)
			s.Cut(j, i)
		}
	}
}

// corrupt restarts a node with a corrupt state. The first restart writes the state to tables.
func (s *scene) corrupt(i, _ int) {
	s.Kill(i)
	s.Restart(i)
	s.Kill(i)
	s.CorruptState(i)
	_ = s.RestartWith(i, func(*skiff.Options) {}) // it stays down if no member can repair it
}

// count returns the number of faults whose names begin with kind.
func (s *scene) count(kind string) (n int) {
	for _, name := range s.faults {
		if strings.HasPrefix(name, kind) {
			n++
		}
	}
	return n
}

// highestTerm returns the highest term of the responding nodes.
func (s *scene) highestTerm() (term uint64) {
	for _, i := range s.Members() {
		if s.responds(i) {
			term = max(term, s.Node(i).Term())
		}
	}
	return term
}

// responds reports whether an operator can query a node.
func (s *scene) responds(i int) bool {
	return s.Node(i) != nil && (s.faults == nil || s.faults[i] != "pause")
}

// atEachNode calls do for all responding nodes at once.
func (s *scene) atEachNode(do func(i int)) {
	var calls sync.WaitGroup
	for _, i := range s.Members() {
		if s.responds(i) {
			calls.Go(func() { do(i) })
		}
	}
	calls.Wait()
}

func (s *scene) commits() bool { return s.commitsWithin(trialTimeout) }

// commitsWithin reports whether a write commits through any node. Its value exceeds the small MTUs.
func (s *scene) commitsWithin(timeout time.Duration) bool {
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()

	var committed atomic.Bool
	s.atEachNode(func(i int) {
		db := s.DB(i)
		put := func(ctx context.Context) error { return db.WithContext(ctx).Put([]byte("k"), make([]byte, 4000), nil) }
		if db != nil && retry(ctx, timeout, put) {
			committed.Store(true)
			cancel()
		}
	})
	return committed.Load()
}

// retry reports whether an operation succeeds within the timeout.
func retry(ctx context.Context, timeout time.Duration, operation func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for operation(ctx) != nil {
		if !syncutil.Sleep(ctx, time.Second) {
			return false
		}
	}
	return true
}
