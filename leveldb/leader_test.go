package leveldb

import (
	"fmt"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func (p activeProcess) leads() bool { return p.node.State() == skiff.StateLeader }

// Each active machine becomes the leader. Its lease reads then take no fake time, so they send no
// message. Default reads do.
func TestActiveMachineLeads(t *testing.T) {
	testmode.OnlyFull(t)
	for reads, wantLocal := range map[skiff.Consistency]bool{skiff.LinearizableReads: false, skiff.LeaseReads: true} {
		t.Run(reads.String(), func(t *testing.T) {
			onTrio(t, func(c *trio, i int) {
				c.replicas[i].reads = reads
			}, func(t *testing.T, c *trio, p activeProcess) {
				for range 3 {
					require.NoError(t, p.Close())
					c.launch(p.machine)
					p = c.nextActive(defaultLockTTL / 2)
					clustertest.Until(t, "the active machine leads", p.leads)

					time.Sleep(time.Second)
					clustertest.WantAbsent(t, p, "k")
					begun := time.Now()
					clustertest.WantAbsent(t, p, "k")
					if took := time.Since(begun); (took == 0) != wantLocal {
						t.Errorf("a get took %v, want local=%v", took, wantLocal)
					}
				}
			})
		})
	}
}

// The active machine takes back a lost leadership, unless there is a reason against it.
func TestLeadershipIsReclaimed(t *testing.T) {
	testmode.OnlyFull(t)
	prefer := func(c *trio, p activeProcess, region string) error {
		return p.node.DB().Cluster().SetPlacement(c.t.Context(), skiff.Placement{Voters: 3, Prefer: []string{region}})
	}
	transfer := func(c *trio, p activeProcess) error { return p.node.TransferLeadership(c.t.Context(), "") }

	for name, test := range map[string]struct {
		depose    func(*trio, activeProcess) error
		reclaimed bool
	}{
		"transferred": {transfer, true},
		"briefly weakened": {func(c *trio, p activeProcess) error {
			return p.node.Weaken(c.t.Context(), 10*time.Second)
		}, true},
		"weakened": {func(c *trio, p activeProcess) error {
			return p.node.Weaken(c.t.Context(), time.Hour)
		}, false},
		"another region": {func(c *trio, p activeProcess) error {
			return prefer(c, p, fmt.Sprint("r", p.passive(1)))
		}, false},
		"an empty region": {func(c *trio, p activeProcess) error {
			require.NoError(c.t, prefer(c, p, "empty"))
			return transfer(c, p)
		}, true},
		"stepped aside": {func(c *trio, p activeProcess) error {
			events := p.node.Subscribe(1, skiff.KindWeakened)
			c.network.SetMTU(c.replicas[p.machine].address, 1000)
			_ = p.node.DB().Put([]byte("k"), make([]byte, 2000), nil) // times out
			<-events.C
			c.network.Heal()
			return nil
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			prepare := func(c *trio, i int) {
				c.replicas[i].options.Region, c.replicas[i].lockTTL = fmt.Sprint("r", i), time.Minute
			}

			onTrio(t, prepare, func(t *testing.T, c *trio, p activeProcess) {
				clustertest.Until(t, "the active machine leads", p.leads)
				require.NoError(t, test.depose(c, p))
				clustertest.Until(t, "it is deposed", func() bool { return !p.leads() })

				terms := p.node.Subscribe(1, skiff.KindLeading)
				time.Sleep(maxClaimDelay + 10*time.Second)
				if got := len(terms.C) > 0; got != test.reclaimed || p.isLost() {
					t.Errorf("reclaimed=%v and lost=%v, want %v and false", got, p.isLost(), test.reclaimed)
				}
			})
		})
	}
}

// A distant active machine keeps the leadership, although another voter would commit faster.
func TestDistantActiveMachineKeepsLeading(t *testing.T) {
	testmode.OnlyFull(t)
	onTrio(t, nil, func(t *testing.T, c *trio, p activeProcess) {
		clustertest.Until(t, "the active machine leads", p.leads)
		time.Sleep(11 * time.Minute) // its first claim no longer counts
		term := p.node.Stats().Term

		active, far := c.replicas[p.machine].address, memnet.Link{Delay: 50 * time.Millisecond}
		for n := range 2 {
			other := c.replicas[p.passive(n+1)].address
			c.network.SetLink(active, other, far)
			c.network.SetLink(other, active, far)
		}

		time.Sleep(3 * time.Minute)
		if elections := p.node.Stats().Term - term; elections > 0 {
			t.Errorf("%d elections, want none", elections)
		}
	})
}
