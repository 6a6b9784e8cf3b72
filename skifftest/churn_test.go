package skifftest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

var (
	churnSeed  = flag.Uint64("churn.seed", 1, "first seed of TestLegitimateChurn")
	churnSeeds = flag.Uint64("churn.seeds", 3, "number of seeds of TestLegitimateChurn")
)

// TestLegitimateChurn does, in random order, only what an operator may do, and what networks and
// machines do by themselves. No node may stop itself, or have a reason to suspect a rollback.
func TestLegitimateChurn(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for seed := *churnSeed; seed < *churnSeed+*churnSeeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runChurn(t, seed) })
		})
	}
}

type churn struct {
	*site
	random *rand.Rand
	tasks  sync.WaitGroup
}

// churnStep is done to a random machine that satisfies a condition.
type churnStep struct {
	name string
	on   func(i int) bool
	do   func(i int)
}

func runChurn(t *testing.T, seed uint64) {
	c := &churn{random: rand.New(rand.NewPCG(seed, 0))}
	c.site = newSite(t, []int{3, 3, 5}[seed%3], seed, func(o *skiff.Options) {
		o.StateOptions = &opt.Options{WriteBuffer: 256 << 10}
		if seed%2 == 0 { // members catch up by snapshot transfers
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 16, 200*time.Millisecond, 4
		}
	})

	for _, i := range machinesThat(c.isUp) { // only boot exposes a node to checkReports
		c.Stop(i)
	}
	c.settle()

	ctx, cancel := context.WithCancel(t.Context())
	defer c.tasks.Wait()
	defer cancel()
	c.tasks.Go(func() { c.writeAndRead(ctx, rand.New(rand.NewPCG(seed, 1))) })
	c.tasks.Go(func() { c.checkReports(ctx) })

	// Each seed leaves out some of the faults, so that long terms occur too.
	share, longestPause := 0.2+0.8*c.random.Float64(), 50*time.Millisecond<<c.random.IntN(6)
	faults := slices.DeleteFunc(c.faults(), func(churnStep) bool { return c.random.Float64() > share })
	steps := slices.Concat(faults, c.procedures())
	for n := 0; n < 100 && !t.Failed(); n++ {
		step := steps[c.random.IntN(len(steps))]
		if i, found := c.pick(step.on); found {
			t.Logf("%s %s %d", time.Now().Format("04:05.000"), step.name, i)
			step.do(i)
		}
		time.Sleep(c.upTo(longestPause))
		c.wantNoneStopped()
	}
	c.settle()
}

// pick returns a random machine that satisfies a condition. It favors the leader.
func (c *churn) pick(satisfies func(int) bool) (i int, found bool) {
	all := machinesThat(satisfies)
	if len(all) == 0 {
		return 0, false
	}
	if leader := c.Leader(); c.random.IntN(3) == 0 && slices.Contains(all, leader) {
		return leader, true
	}
	return all[c.random.IntN(len(all))], true
}

// upTo returns a random duration, which is usually short.
func (c *churn) upTo(longest time.Duration) time.Duration {
	return time.Duration(float64(longest) * c.random.Float64() * c.random.Float64() * c.random.Float64())
}

func (c *churn) faults() []churnStep {
	other := func(i int) int { return (i + 1 + c.random.IntN(siteSize-1)) % siteSize }
	slowLink := func(longest time.Duration) Link { d := c.upTo(longest); return Link{Delay: d, Jitter: d / 4} }

	return []churnStep{
		{"kill", c.isUp, c.Kill},
		{"halt", c.isUp, c.halt},
		{"restart", c.isUp, func(i int) { c.halt(i); c.boot(i) }},
		{"blackout", c.isUp, func(int) {
			for _, i := range machinesThat(c.isUp) {
				c.Kill(i)
			}
			c.repair()
		}},
		{"pause", c.isUp, c.Pause},
		{"slow disk", c.isUp, func(i int) { c.SlowDisk(i, c.upTo(2*time.Second)) }},
		{"partition one way", c.isMember, func(i int) { c.Cut(i, other(i)) }},
		{"isolate", c.isMember, func(i int) {
			c.Partition([]int{i}, machinesThat(func(j int) bool { return j != i }))
		}},
		{"delay from", c.isMember, func(i int) { c.SetLink(i, other(i), slowLink(5*time.Second)) }},
		{"delay to", c.isMember, func(i int) { c.SetLink(other(i), i, slowLink(5*time.Second)) }},
		{"delay all", c.isMember, func(int) { c.SetLinks(slowLink(60 * time.Millisecond)) }},
		{"transfer", c.isUp, c.request(func(n *skiff.Node, ctx context.Context) error {
			return n.TransferLeadership(ctx, n.Address())
		})},
		{"weaken", c.isUp, c.request(func(n *skiff.Node, ctx context.Context) error {
			return n.Weaken(ctx, time.Second)
		})},
		{"snapshot", c.isUp, c.request((*skiff.Node).Snapshot)},
		{"wait", c.isMember, func(int) { time.Sleep(c.upTo(25 * time.Second)) }},
	}
}

func (c *churn) procedures() []churnStep {
	oneAtATime := func(change func(int)) func(int) {
		return func(i int) {
			if c.unsettled {
				c.settle()
			}
			change(i)
		}
	}
	mayLeave := func(i int) bool { return c.isMember(i) && (!c.isVoter(i) || len(machinesThat(c.isVoter)) > 3) }
	mayJoin := func(i int) bool { return c.isSpare(i) && len(machinesThat(c.isSpare)) > 1 } // a move needs one

	return []churnStep{
		{"start", c.isDown, c.boot},
		{"resume", c.isUp, c.Resume},
		{"repair", c.isMember, func(int) { c.repair() }},
		{"remove", mayLeave, oneAtATime(c.leave)},
		{"add", mayJoin, oneAtATime(func(i int) {
			knowsOfRemoval := c.Node(i) != nil && errors.Is(c.Node(i).Err(), skiff.ErrNodeRemoved)
			c.Kill(i)
			if !knowsOfRemoval || c.random.IntN(2) == 0 {
				c.mustMember(i).disk.Wipe()
			}
			c.join(i, c.random.IntN(4) > 0)
		})},
		{"replace the disk of", c.isMember, func(i int) {
			c.settle()
			c.halt(i)
			c.mustMember(i).disk.Wipe()
			c.join(i, c.isVoter(i))
		}},
		{"move", c.isMember, oneAtATime(func(i int) {
			to, _ := c.pick(c.isSpare)
			c.t.Logf("to %d", to)
			c.halt(i)
			c.move(i, to)
		})},
	}
}

// halt kills a node, or stops it gracefully.
func (c *churn) halt(i int) {
	if c.random.IntN(2) == 0 {
		c.Kill(i)
		return
	}
	c.HealDisk(i)
	c.Stop(i)
}

// request returns a step that makes an administrative request in the background. It may fail.
func (c *churn) request(do func(*skiff.Node, context.Context) error) func(int) {
	return func(i int) {
		n := c.Node(i)
		c.tasks.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			_ = do(n, ctx)
		})
	}
}

// writeAndRead writes new keys through random nodes, and checks that the latest acknowledged one
// exists.
func (c *churn) writeAndRead(ctx context.Context, random *rand.Rand) {
	var acknowledged []byte
	for range syncutil.Every(ctx, 30*time.Millisecond) {
		db := c.DB(random.IntN(siteSize))
		if db == nil {
			continue
		}

		call, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		db = db.WithContext(call)
		if found, err := db.Has(acknowledged, nil); acknowledged != nil && err == nil && !found {
			c.t.Errorf("the acknowledged key %s is missing", acknowledged)
		}
		if key := fmt.Append(nil, random.Uint64()); db.Put(key, nil, nil) == nil {
			acknowledged = key
		}
		cancel()
	}

	if acknowledged == nil {
		c.t.Error("no write was acknowledged")
	}
}

// checkReports checks the invariant of package membership. A handshake can happen at any time, so
// what it would report must never be ahead of the node.
func (c *churn) checkReports(ctx context.Context) {
	for range syncutil.Every(ctx, 15*time.Millisecond) {
		for pair := range siteSize * siteSize {
			peer, subject := c.inspected[pair/siteSize].Load(), c.inspected[pair%siteSize].Load()
			if peer == nil || subject == nil || peer == subject {
				continue
			}
			// A node that has stopped may have a successor on its disk.
			if err := checkReport(peer, subject); err != nil && peer.node.Err() == nil && subject.node.Err() == nil {
				c.t.Errorf("%s: %v", subject.node.Address(), err)
				return
			}
		}
	}
}

func checkReport(peer, subject *inspectedNode) error {
	if subject.Member.RolledBack() {
		return errors.New("it counts as rolled back")
	}

	report := peer.Member.RollbackDetector.Greeting(subject.node.Address()).Recalled
	index := subject.Raft.LastIndex()
	term := subject.Raft.CurrentTerm() // read last: a later term may have truncated the log
	isAhead := report.Term > term || report.Term == term && report.Index > index
	ignored := term == 0 && report.Term < subject.Member.Identity().Term // see package membership
	if isAhead && !ignored && report.Incarnation == subject.Member.Identity().Incarnation {
		return fmt.Errorf("%s reports index %d in term %d, want at most %d in term %d (admitted in term %d)",
			peer.node.Address(), report.Index, report.Term, index, term, subject.Member.Identity().Term)
	}
	return nil
}
