package membership

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

func TestIsTooOld(t *testing.T) {
	for version, want := range map[string]bool{
		"0.9.0":         true, // not compared as text
		"0.18.0":        true,
		wire.OldestPeer: false,
		"0.100.0":       false,
		"1.0.0":         false,
		"1.0.0+build":   false,
	} {
		if got := IsTooOld(version); got != want {
			t.Errorf("%q: got %t, want %t", version, got, want)
		}
	}
}

// However an empty node finds its cluster, it neither joins nor bootstraps beside an old voter.
func TestEmptyNodeRefusesOldVoters(t *testing.T) {
	const ownLevel = 6
	member := func(addr, version string, voters ...string) Hello {
		return Hello{
			Address:     addr,
			Version:     version,
			Level:       ownLevel - 1,
			Cluster:     wire.ClusterID{1},
			Established: true,
			Leader:      addrB,
			Members:     []string{addrB, addrC},
			Voters:      voters,
		}
	}
	oldVoter := member(addrB, "0.18.0", addrB)
	discover := func(context.Context) ([]string, error) { return []string{addrB}, nil }

	for _, test := range []struct {
		name    string
		config  Config
		peers   []Hello
		refuses bool
	}{
		{name: "Join", config: Config{Join: []string{addrB}}, peers: []Hello{oldVoter}, refuses: true},
		{
			name:    "Join beside its own address in Peers",
			config:  Config{Join: []string{addrB}, Peers: []string{addrA}},
			peers:   []Hello{oldVoter},
			refuses: true,
		},
		{name: "discovery", config: Config{Discover: discover, Expect: 1}, peers: []Hello{oldVoter}, refuses: true},
		{
			name:    "an initial member that has not bootstrapped",
			config:  Config{Peers: threeAddrs},
			peers:   []Hello{{Address: addrB, Version: "0.18.0", Initial: threeAddrs}},
			refuses: true,
		},
		{
			name:    "a voter that only its peer knows",
			config:  Config{Join: []string{addrB}},
			peers:   []Hello{member(addrB, wire.OldestPeer, addrB, addrC), member(addrC, "0.18.0", addrB, addrC)},
			refuses: true,
		},
		{
			name:   "an old nonvoter",
			config: Config{Join: []string{addrB, addrC}},
			peers:  []Hello{member(addrB, wire.OldestPeer, addrB), member(addrC, "0.18.0", addrB)},
		},
		{
			name:   "a voter that is down",
			config: Config{Join: []string{addrB}},
			peers:  []Hello{member(addrB, wire.OldestPeer, addrB, addrC)},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				for _, peer := range test.peers {
					w.hellos[peer.Address] = peer
				}
				test.config.Level = ownLevel
				m := w.open(test.config)

				w.run(m, 5*time.Second)

				problem, actions := m.Bootstrapper.Problem(), len(w.joinRequests)+len(w.servers)
				if errors.Is(problem, errs.ErrOutdated) != test.refuses || (actions == 0) != test.refuses {
					t.Errorf("got %v, the join requests %v and the servers %v; want a refusal: %t",
						problem, w.joinRequests, w.servers, test.refuses)
				}
			})
		})
	}
}
