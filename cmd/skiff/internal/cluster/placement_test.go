package cluster_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// An operator sets a policy, checks the plan, and stops a voter. A standby replaces that voter.
func TestPlacement(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(4)
	require.NoError(t, err)
	nodes := make([]*skiff.Node, 4)
	for i, zone := range []string{"a", "b", "c", "c"} {
		o := skiff.Options{InMemory: true, Region: "eu", Zone: zone, Tags: map[string]string{"rack": zone + "1"}}
		o.Peers = slices.Delete(slices.Clone(addresses), i, i+1)
		nodes[i] = clitest.StartNode(t, addresses[i], o)
	}
	c := clitest.On(addresses...)

	for args, want := range map[string]string{
		"set --voters 2 --survive zone": "cannot survive",
		"set --survive planet":          "want one of",
		"set --prefer eu,eu":            "repeated",
		"plans":                         "unknown command",
	} {
		if r := c.Run(t, append([]string{"placement"}, strings.Fields(args)...)...); r.Code != 2 || !strings.Contains(r.Stderr, want) {
			t.Errorf("placement %s: got %+v, want exit code 2 and %q in stderr", args, r, want)
		}
	}

	if got := c.OK(t, "placement", "show") + c.OK(t, "placement", "plan"); got != "" {
		t.Errorf("without a policy: got %q, want no output", got)
	}

	c.OK(t, "placement", "set", "--survive", "zone", "--replace-after", "1s")
	c.OK(t, "placement", "set", "--prefer", "eu")
	if got, want := c.OK(t, "placement", "show"), "voters        3\nsurvive       zone\nreplace after 1s\nprefer        eu\n"; got != want {
		t.Errorf("the policy is\n%s\nwant\n%s", got, want)
	}

	done := func() {
		for c.OK(t, "placement", "plan") != "" {
			time.Sleep(50 * time.Millisecond)
		}
	}
	done()
	var peers []skiff.MemberStatus
	require.NoError(t, json.Unmarshal([]byte(c.OK(t, "peers", "-o", "json")), &peers))
	for _, p := range peers {
		if p.Region != "eu" || p.Tags["rack"] != p.Zone+"1" {
			t.Errorf("got %+v, want region eu and rack %s1", p, p.Zone)
		}
		if p.Standby == p.Voter {
			t.Errorf("got %+v, want either a voter or a standby", p)
		}
		if p.Zone != "c" && !p.Voter {
			t.Errorf("got %+v, want only voters outside zone c", p)
		}
	}

	table := c.OK(t, "peers")
	if strings.Count(table, "standby") != 1 || strings.Count(table, "eu/c") != 2 {
		t.Errorf("peers: got\n%s\nwant 1 standby, and 2 members in eu/c", table)
	}

	// One of the two nodes in zone c is the standby.
	lost := slices.IndexFunc(addresses, func(a string) bool {
		return slices.ContainsFunc(peers, func(p skiff.MemberStatus) bool {
			return p.Voter && p.Zone == "c" && strings.Contains(p.Address, a[strings.LastIndex(a, ":")+1:])
		})
	})
	require.NoError(t, nodes[lost].Stop(t.Context()))
	for !strings.Contains(c.OK(t, "peers"), "unreachable  standby") {
		time.Sleep(50 * time.Millisecond)
	}
	done()

	c.OK(t, "put", "k", "v", "--commit", "all")
	c.OK(t, "put", "k", "v", "--commit", "zones=3,"+addresses[0])
	for commit, code := range map[string]int{
		"zones=4": 1, "zones=x": 2, "regions=9": 1, "regions=x": 2, "regions=2,zones=2": 2,
		"nowhere": 2, addresses[lost]: 6,
	} {
		if r := c.Run(t, "put", "k", "w", "--commit", commit); r.Code != code {
			t.Errorf("put --commit %s: exit code %d, want %d: %s", commit, r.Code, code, r.Stderr)
		}
	}

	c.OK(t, "placement", "clear")
	if got := c.OK(t, "placement", "show"); got != "" {
		t.Errorf("after clear: got the policy %q, want none", got)
	}
}
