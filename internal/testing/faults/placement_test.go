package faults_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// A seven-node cluster in three zones repeatedly loses a node or a whole zone, while clients write.
// Each time the placement policy replaces the lost voters without an operator.
func TestPlacementUnderFaults(t *testing.T) {
	t.Parallel()
	faults.OnlyForLong(t)
	seed, duration := faults.Setup(t, 5*time.Second)

	synctest.Test(t, func(t *testing.T) {
		little := skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 200, time.Second, 200
		})
		c := skifftest.New(t, 7, skifftest.WithSeed(seed), skifftest.WithZones("eu/a", "eu/b", "us/a"), little)
		policy := skiff.Placement{Voters: 5, Survive: skiff.SurviveZone, Prefer: []string{"eu"}, ReplaceAfter: 2 * time.Second}
		require.NoError(t, c.Client().Cluster().SetPlacement(t.Context(), policy))
		p := &placementTest{Cluster: c, Delay: faults.Delay(), t: t, last: time.Now()}
		p.Heal()

		ctx, cancel := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		for i := range 3 {
			writers.Go(func() { p.write(ctx, i) })
			writers.Go(func() { p.writeEverywhere(ctx, i) })
		}
		p.settle(nil)

		r := rand.New(rand.NewPCG(c.Seed(), 1))
		steps := 0
		for end := time.Now().Add(duration); (time.Now().Before(end) || !p.triedBoth() && steps < 100) && !t.Failed(); steps++ {
			p.lose(r)
		}
		cancel()
		writers.Wait()

		c.WantSame()
		t.Logf("%d losses, %d writes, %d of them everywhere and %d not; the longest wait was %v",
			steps, p.writes, p.everywhere, p.notEverywhere, p.longest)
		if !p.triedBoth() {
			t.Error("writes to all voters were not tested")
		}
	})
}

type placementTest struct {
	faults.Delayed
	t *testing.T

	mu                                sync.Mutex
	last                              time.Time // when the last write succeeded
	fewer                             time.Time // since when there are too few voters
	longest                           time.Duration
	writes, everywhere, notEverywhere int
}

// triedBoth reports whether some CommitAll writes have succeeded and some have failed with
// ErrNotEverywhere. That depends on which nodes were lost.
func (p *placementTest) triedBoth() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.everywhere > 0 && p.notEverywhere > 0
}

// lose takes down a node or a zone, waits until the leader has no more placement changes to make,
// and restores the nodes.
func (p *placementTest) lose(r *rand.Rand) {
	lost := []int{r.IntN(7)}
	if r.IntN(2) == 0 {
		lost = p.InZone([]string{"eu/a", "eu/b", "us/a"}[r.IntN(3)])
	}
	rest := slices.DeleteFunc(p.Members(), func(i int) bool { return slices.Contains(lost, i) })
	how := r.IntN(3)
	p.t.Logf("%v are %s", lost, []string{"killed", "paused", "cut off"}[how])
	if how == 2 {
		p.Partition(rest, lost)
	}
	for _, i := range lost {
		switch how {
		case 0:
			p.Kill(i)
		case 1:
			p.Pause(i)
		}
	}
	p.settle(lost)
	p.Heal()
	for _, i := range lost {
		p.Resume(i)
		p.Restart(i)
	}
	p.settle(nil)
}

// settle waits until the leader has no placement change pending. It then checks that lost voters
// were replaced, as far as standby nodes were available.
func (p *placementTest) settle(lost []int) {
	latest := ""
	for begun := time.Now(); ; {
		if time.Since(begun) > time.Minute {
			p.t.Fatalf("the leader, %d, still has something to do: %s", p.Leader(), latest)
		}
		time.Sleep(500 * time.Millisecond) // time for the leader to notice a loss
		ctx, cancel := context.WithTimeout(p.t.Context(), 5*time.Second)
		plan, err := p.Client().Cluster().PlacementPlan(ctx)
		cancel()
		latest = fmt.Sprintf("%+v, %v", plan, err)
		if err == nil && plan.Change == "" && len(plan.Waiting) == 0 && (plan.Degraded == "" || len(lost) > 0) {
			break
		}
	}
	voters := p.voters()
	dead := slices.DeleteFunc(slices.Clone(voters), func(i int) bool { return !slices.Contains(lost, i) })
	if want := min(5, 7-len(lost)); len(voters)-len(dead) != want {
		p.t.Errorf("of the voters %v, %v are lost; %d could vote that are not", voters, dead, want)
	}
}

// voters returns the numbers of the voters.
func (p *placementTest) voters() (voters []int) {
	ctx, cancel := context.WithTimeout(p.t.Context(), 5*time.Second)
	defer cancel()
	peers, err := p.Client().Cluster().Peers(ctx)
	for _, i := range p.Members() {
		if err == nil && slices.ContainsFunc(peers, func(m skiff.MemberStatus) bool { return m.Voter && m.Address == p.Address(i) }) {
			voters = append(voters, i)
		}
	}
	return voters
}

// write writes continuously, and fails the test if the cluster accepts no write for 5 s.
func (p *placementTest) write(ctx context.Context, i int) {
	for n := 0; ctx.Err() == nil; n++ {
		if p.Client().WithContext(ctx).Put(fmt.Append(nil, "key-", i), fmt.Append(nil, n), nil) == nil {
			p.mu.Lock()
			wait := time.Since(p.last)
			p.last, p.longest = time.Now(), max(p.longest, wait)
			p.writes++
			p.mu.Unlock()
			if wait > 5*time.Second {
				p.t.Errorf("the cluster took no write for %v, want at most 5s", wait)
			}
		}
		p.count()
		time.Sleep(20 * time.Millisecond)
	}
}

// count checks that the number of voters is below the target only briefly, while a voter is being
// replaced.
func (p *placementTest) count() {
	n := p.Node(p.Leader())
	if n == nil {
		return
	}
	members := n.Stats().Peers
	voters := len(slices.DeleteFunc(slices.Clone(members), func(m skiff.Member) bool { return !m.Voter }))
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case len(members) == 0 || voters >= 5:
		p.fewer = time.Time{}
	case p.fewer.IsZero():
		p.fewer = time.Now()
	case time.Since(p.fewer) > 5*time.Second:
		p.t.Errorf("for a while there are %d voters, and 5 are wanted", voters)
	}
}

// writeEverywhere writes with CommitAll, and checks that each successful write is on all voters.
func (p *placementTest) writeEverywhere(ctx context.Context, i int) {
	key := fmt.Append(nil, "everywhere-", i)
	for n := 0; ctx.Err() == nil; n++ {
		value, before := fmt.Sprint(n), p.voters()
		short, cancel := context.WithTimeout(ctx, 3*time.Second)
		err := p.Client().WithCommit(skiff.CommitAll).WithContext(short).Put(key, []byte(value), nil)
		cancel()

		stale := map[int]string{}
		for _, i := range p.Members() {
			if db := p.DB(i); db != nil && err == nil {
				if got, err := db.WithConsistency(skiff.StaleReads).Get(key, nil); err == nil && string(got) != value {
					stale[i] = string(got)
				}
			}
		}

		after := p.voters()
		for voter, got := range stale {
			if slices.Contains(before, voter) && slices.Contains(after, voter) {
				p.t.Errorf("node %d votes and has %s, and %s is said to be at all voters", voter, got, value)
			}
		}

		p.mu.Lock()
		switch {
		case err == nil:
			p.everywhere++
		case errors.Is(err, skiff.ErrNotEverywhere):
			p.notEverywhere++
		}
		p.mu.Unlock()
		time.Sleep(50 * time.Millisecond)
	}
}
