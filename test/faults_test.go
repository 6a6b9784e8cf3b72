package test

import (
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
	"github.com/skiffdb/skiff/test/cluster"
)

// unit is the nemesis' unit of time, about a heartbeat timeout with the flags in small.
const unit = 300 * time.Millisecond

// The leader is killed repeatedly.
func TestLoseLeaders(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Options{Flags: small})
	faults.Run(t, c, faults.RunOptions{
		Seed:     faults.Seed(),
		Duration: faults.Duration(8 * time.Second),
		Unit:     unit,
		Faults: []nemesis.Fault{{Name: "kill the leader", Kind: nemesis.OnNodes, Begin: func(s *nemesis.Scene) func() {
			i := max(0, s.Leader())
			s.Kill(i)
			return func() { s.Restart(i) }
		}}},
	})
	c.CheckResources()
}

// Long-running processes leak no resources while their connections break. Unused connections are
// closed.
func TestNoResourceLeaks(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Options{Flags: append([]string{"--inactivity-timeout", "1s"}, small...)})
	for round := range 3 {
		faults.Run(t, c, faults.RunOptions{
			Seed:     faults.Seed(),
			Duration: faults.Duration(4 * time.Second),
			Unit:     unit,
			Faults:   append(nemesis.NetworkFaults(), pulledCable),
		})
		c.CheckResources()
		t.Logf("after round %d: %d files are open", round, c.Files())
	}
}

// pulledCable takes a node's network interface down, which the node notices immediately.
var pulledCable = nemesis.Fault{
	Name: "a cable is pulled",
	Kind: nemesis.OnNetwork,
	Possible: func(s nemesis.System) bool {
		_, ok := s.(unplugger)
		return ok
	},
	Begin: func(s *nemesis.Scene) func() {
		nodes := s.Members()
		s.System.(unplugger).Unplug(nodes[s.Rand.IntN(len(nodes))])
		return s.Heal
	},
}

type unplugger interface{ Unplug(i int) }

// All workloads tolerate all faults, alone and combined.
func TestAllFaults(t *testing.T) {
	for _, store := range stores {
		t.Run(string(store), func(t *testing.T) {
			t.Parallel()
			c := cluster.NewHarsh(t, cluster.Options{LogStore: store, Flags: append([]string{"--inactivity-timeout", "2s"}, small...)})
			faults.Run(t, c, faults.RunOptions{
				Seed:     faults.Seed(),
				Duration: faults.Duration(20 * time.Second),
				Unit:     unit,
				Faults:   slices.Concat(nemesis.All(), faults.Greedy(), []nemesis.Fault{pulledCable}),
			})
			c.CheckResources()
		})
	}
}
