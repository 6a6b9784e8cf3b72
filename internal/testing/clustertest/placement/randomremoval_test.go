package placement_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

var (
	firstRemovalSeed = flag.Uint64("removals.seed", 1, "the first seed of TestRandomRemovals")
	removalSeeds     = flag.Uint64("removals.seeds", 20, "how many seeds TestRandomRemovals tries")
)

// A removal never stops the writes. It can always be refused, so a write must commit afterwards if the
// three original voters have a quorum. A Stop that runs out of time is no worse than a crash, so
// that write needs no restart if the two other voters work.
func TestRandomRemovals(t *testing.T) {
	t.Parallel()
	for n := range testmode.Sample(min(2, *removalSeeds), *removalSeeds) {
		seed := *firstRemovalSeed + n
		s := newRemovalScenario(seed)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Logf("%+v", s)
			testLeave(t, len(s.standbys), s.run, leavingOnStop, skifftest.WithSeed(seed))
		})
	}
}

// A condition is the health of a member during a removal.
type condition string

const (
	fine            condition = "fine"
	slowOnce        condition = "slow once"
	slow            condition = "slow"
	hung            condition = "hung"
	hungAtPromotion condition = "hung from its promotion on"
	dead            condition = "dead"
)

func (c condition) works() bool { return c == fine || c == slowOnce || c == slow }

// A removalScenario removes one of three voters, which is healthy.
type removalScenario struct {
	leaderLeaves bool
	byStop       bool // by LeaveOnStop instead of Leave
	load         bool
	stopTimeout  time.Duration // of the context of Stop
	delay        time.Duration // of each network link
	faultAge     time.Duration // from the start of the faults to the removal
	stall, sync  time.Duration // of the members that are slow once, and slow
	voters       []condition   // the first is that of the leader, unless it leaves
	standbys     []condition
}

func newRemovalScenario(seed uint64) removalScenario {
	r := rand.New(rand.NewPCG(seed, 0))
	const ms = time.Millisecond
	s := removalScenario{
		leaderLeaves: oneOf(r, false, true),
		byStop:       oneOf(r, false, true),
		load:         oneOf(r, false, true),
		delay:        oneOf(r, 2*ms, 10*ms, 50*ms),
		faultAge:     oneOf(r, 0, 0, time.Second, 3*time.Second, 15*time.Second),
		stall:        oneOf(r, 1200*ms, 2500*ms, 6000*ms),
		sync:         oneOf(r, 100*ms, 350*ms, 700*ms),
	}

	// Without a second voter that works, no write could commit, whatever the removal does.
	s.voters = []condition{oneOf(r, fine, fine, slowOnce, slow), oneOf(r, fine, slowOnce, slow, hung, dead)}
	if oneOf(r, false, false, true) {
		slices.Reverse(s.voters)
	}
	for range r.IntN(3) {
		s.standbys = append(s.standbys, oneOf(r, fine, slowOnce, slow, hung, hungAtPromotion, dead))
	}

	s.stopTimeout = time.Duration(r.Int64N(int64(voterStopTimeout))).Round(250 * ms) // sometimes 0
	return s
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// mayMissHungVoter reports whether the scenario is beyond the limit in docs/scaling.md. A stopping voter
// without a standby relies on the leader to detect the stall, which takes ten seconds of writes.
func (s removalScenario) mayMissHungVoter() bool {
	stallDetected := s.load && s.faultAge >= 15*time.Second
	return s.byStop && len(s.standbys) == 0 && slices.Contains(s.voters, hung) && !stallDetected
}

// survivesCrash reports whether the cluster would keep its quorum if the leaving voter crashed.
func (s removalScenario) survivesCrash() bool { return s.voters[0].works() && s.voters[1].works() }

func (s removalScenario) run(t *testing.T, c withStandbys) {
	leaving, others := c.x, []int{c.leader, c.y}
	if s.leaderLeaves {
		leaving, others = c.leader, []int{c.x, c.y}
	}
	conditions := map[int]condition{leaving: fine, others[0]: s.voters[0], others[1]: s.voters[1]}
	for i, standby := range s.standbys {
		conditions[firstStandby+i] = standby
	}
	witness := others[slices.IndexFunc(s.voters, condition.works)]

	c.SetLinks(skifftest.Link{Delay: s.delay})
	if s.load {
		defer c.keepWriting()()
	}
	time.Sleep(time.Second) // in an idle cluster, all members then have all entries
	for i, condition := range conditions {
		s.inject(c, i, condition)
	}
	time.Sleep(s.faultAge)

	result := make(chan error, 1)
	go func() { result <- s.remove(c, leaving) }()
	successorHangs := hangAtPromotion(c, conditions, func() bool { return len(result) > 0 })
	err := <-result

	time.Sleep(10 * time.Second) // for a slow witness to store the removal
	stays := slices.ContainsFunc(c.Node(witness).Stats().Peers, func(m skiff.Member) bool {
		return m.Address == c.Address(leaving)
	})
	t.Logf("the result is %v, and the voter is still a member: %t", err, stays)
	hadTime := !s.byStop || s.stopTimeout >= 10*time.Second
	if stays && hadTime && s.voters[0] == fine && s.voters[1] == fine {
		t.Error("the voter is still a member, although both other voters are fine")
	}

	// The other limit in docs/scaling.md: the time ends before a successor that hangs is replaced.
	leftHungSuccessor := s.byStop && stays && successorHangs
	if s.byStop && s.survivesCrash() && !leftHungSuccessor {
		if err := commitWrite(c, witness); err != nil {
			t.Errorf("no write commits before a restart, although one would after a crash: %v", err)
		}
	}

	if stays && s.byStop {
		c.Stop(leaving)
		c.Restart(leaving)
	}
	mayFail := s.mayMissHungVoter() || leftHungSuccessor && !s.survivesCrash()
	if err := commitWrite(c, witness); err != nil && mayFail {
		t.Logf("no write commits, as the manual warns: %v", err)
	} else if err != nil {
		t.Errorf("no write commits: %v", err)
	}
}

func (s removalScenario) inject(c withStandbys, i int, condition condition) {
	switch condition {
	case slowOnce:
		c.stall(i, s.stall)
	case slow:
		c.SlowDisk(i, s.sync)
	case hung:
		c.SlowDisk(i, time.Hour)
	case dead:
		c.Kill(i)
	}
}

// remove gives Leave the time that Node.Run gives to a stopping voter.
func (s removalScenario) remove(c withStandbys, i int) error {
	if s.byStop {
		return c.stopWithin(i, s.stopTimeout)
	}

	ctx, cancel := context.WithTimeout(c.t.Context(), voterStopTimeout)
	defer cancel()
	return c.Node(i).Leave(ctx, c.Address(i))
}

// hangAtPromotion makes the disk of a member that is hungAtPromotion hang before it receives its
// promotion, which takes at least 2 ms. It returns when done is true, or when no such member is left.
// It reports whether one was promoted.
func hangAtPromotion(c withStandbys, conditions map[int]condition, done func() bool) (anyHangs bool) {
	waiting := slices.DeleteFunc(c.Members(), func(i int) bool { return conditions[i] != hungAtPromotion })
	for ; len(waiting) > 0 && !done(); time.Sleep(time.Millisecond) {
		if c.leader = c.Leader(); c.leader < 0 {
			continue
		}

		votes := c.votes()
		waiting = slices.DeleteFunc(waiting, func(i int) bool {
			promoted := slices.Contains(votes, i)
			if promoted {
				c.SlowDisk(i, time.Hour)
				anyHangs = true
			}
			return promoted
		})
	}
	return anyHangs
}

// commitWrite tries to write at node i, for long enough that a hung leader is replaced.
func commitWrite(c withStandbys, i int) (err error) {
	for range 6 {
		ctx, cancel := context.WithTimeout(c.t.Context(), 15*time.Second)
		err = c.DB(i).WithContext(ctx).Put([]byte("k"), nil, nil)
		cancel()
		if err == nil {
			break
		}
	}
	return err
}
