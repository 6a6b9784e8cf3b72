package sites_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/skifftest"
)

// An interrupt is the normal end only for a command that has no other.
func TestExitCodeAfterAnInterrupt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		clusters := skifftest.NewGroups(t, 1, []string{"source", "target"})
		source, target := clusters[0], clusters[1]
		const roundTrip = 20 * time.Millisecond
		source.SetLinks(skifftest.Link{Delay: roundTrip / 2})
		mirror := "mirror --from " + source.Address(0) + " --to " + target.Address(0)
		conflicts := "link conflicts --node " + source.Address(0)

		for _, c := range []struct {
			command     string
			wantSuccess bool
		}{
			{command: mirror, wantSuccess: true},
			{command: mirror + " --every 1h", wantSuccess: true},
			{command: mirror + " --once", wantSuccess: false},
			{command: conflicts + " --follow", wantSuccess: true},
			{command: conflicts, wantSuccess: false},
		} {
			ctx, interrupt := context.WithCancel(t.Context())
			time.AfterFunc(7*roundTrip/2, interrupt) // the dial takes three round trips
			network := skiff.DialOptions{Transport: source.Transport("cli")}
			r := clitest.RunOn(ctx, network, nil, strings.Fields(c.command)...)
			if (r.Code == 0) != c.wantSuccess {
				t.Errorf("%s: got %+v, want success: %t", c.command, r, c.wantSuccess)
			}
		}
	})
}
