package test

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// Six in-memory nodes under a policy are rolled from 0.12.0 to this version, with the wait that the
// upgrade notes demand. The next rollout needs no wait.
func TestFleetUpgrade(t *testing.T) {
	testmode.OnlyDeep(t)
	h := newHosts(t)
	resolver, current := h.serveDNS(), h.binary
	state := released.States[slices.IndexFunc(released.States, func(s released.State) bool { return s.Name == "0.12.0" })]
	h.binary = filepath.Join(t.TempDir(), "skiff")
	require.NoError(t, process.BuildWithin(released.Sources(t, state), "", h.binary))

	var nodes []*served
	add := func(flags ...string) {
		host, err := h.lab.AddHost()
		require.NoError(t, err)
		h.name("web", append(slices.Clone(h.lookup("web")), host.IP().String())...)
		nodes = append(nodes, h.serve(host, resolver,
			append(flags, host.IP().String()+":9490", "--insecure", "--in-memory", "--leave-on-stop", "--join=dns:web:9490")...))
		nodes[len(nodes)-1].awaitReady()
	}

	add("--expect=1")
	db, err := skiff.Dial(testmode.Context(t), nil, skiff.DialOptions{Discover: h.service("web")})
	require.NoError(t, err)
	defer db.Close()
	require.NoError(t, db.Cluster().SetPlacement(t.Context(), skiff.Placement{Voters: 3, ReplaceAfter: 2 * time.Second}))
	for range 5 {
		add()
	}

	l := newLedger()
	stop := l.write("fleet", db)
	defer stop()

	h.binary = current
	for i := range 12 {
		if i <= 6 { // an old node may lead or vote
			clustertest.Until(t, "the policy is satisfied", func() bool {
				plan, err := db.Cluster().PlacementPlan(testmode.Context(t))
				return err == nil && plan.Change == "" && plan.Degraded == "" && len(plan.Waiting) == 0
			})
		}
		nodes[i].stop()
		h.name("web", h.lookup("web")[1:]...)
		add("--placement-voters=5") // has no effect, since there is a policy
		l.await(t, 20)
	}
	stop()

	for _, err := range l.failures {
		t.Error(err)
	}

	peers, err := db.Cluster().Peers(t.Context())
	require.NoError(t, err)
	got := fmt.Sprintf("%d members", len(peers))
	got += fmt.Sprintf(", %d voters", len(slices.DeleteFunc(peers, func(p skiff.MemberStatus) bool { return !p.Voter })))
	got += fmt.Sprintf(", %d lost writes", len(l.missing(t, db)))
	if want := "6 members, 3 voters, 0 lost writes"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
