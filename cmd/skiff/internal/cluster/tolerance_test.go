package cluster_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// The fault tolerance goes to standard error, and only with table output.
func TestPeersPrintsFaultTolerance(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	r := c.Run(t, "peers")
	if r.Code != 0 || strings.Count(r.Stdout, "\n") != 2 ||
		!strings.Contains(r.Stderr, "warning: the cluster cannot survive another failure") {
		t.Errorf("table: got %+v, want exit code 0, 2 lines (header and node), and a warning about fault tolerance", r)
	}
	if r := c.Run(t, "peers", "-o", "json"); r.Code != 0 || strings.Contains(r.Stderr, "survive") {
		t.Errorf("JSON: got %+v, want exit code 0 and no note about fault tolerance", r)
	}
}

func TestPeersDoesNotCountEmptiedVoters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 4)
		asInitialMember := func(o *skiff.Options) {
			o.Peers = []string{c.Address(0), c.Address(1), c.Address(2), c.Address(3)}
			o.Join = nil
		}
		c.Kill(2)
		c.Kill(3)
		time.Sleep(5 * time.Second) // the leader steps down
		for _, i := range []int{2, 3} {
			c.Wipe(i)
			require.NoError(t, c.RestartWith(i, asInitialMember))
		}
		time.Sleep(5 * time.Second)
		r := clitest.RunOn(t.Context(), skiff.DialOptions{Transport: c.Transport("cli"), Pin: true}, nil, "peers", "--node", c.Address(0))
		if want := "no quorum (voters available: 2 of 4, 3 needed)"; !strings.Contains(r.Stderr, want) {
			t.Errorf("got %+v, want %q", r, want)
		}
	})
}
