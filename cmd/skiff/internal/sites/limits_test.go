package sites_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// largeKey exceeds the default limit, but not raisedLimits.
var (
	largeKey     = strings.Repeat("k", 100<<10)
	raisedLimits = skiff.Limits{MaxKeySize: 200 << 10, MaxValueSize: 10 << 20}
)

// Mirrors, links and outboxes write whatever a cluster with raised limits accepts.
func TestNodeDecidesLimits(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, copyKey := range map[string]func(t *testing.T, source, target string){
		"mirror": func(t *testing.T, source, target string) {
			clitest.On().OK(t, "mirror", "--from", source, "--to", target, "--once")
		},
		"link": func(t *testing.T, source, target string) {
			clitest.On(source).OK(t, "link", "add", "partner", target)
			clitest.On(source).OK(t, "link", "sync", "partner")
		},
		"outbox": func(t *testing.T, _, target string) {
			dir := filepath.Join(t.TempDir(), "outbox")
			clitest.On().With(strings.Repeat("v", 9<<20)).OK(t, "outbox", "put", "--dir", dir, "--max-event", "10MiB", "-")
			clitest.On(target).OK(t, "outbox", "flush", "--dir", dir, "--timeout", clitest.Timeout.String())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			source, target := clitest.StartWithLimits(t, raisedLimits), clitest.StartWithLimits(t, raisedLimits)
			clitest.On(source).OK(t, "put", largeKey, "v")
			copyKey(t, source, target)
			if got := clitest.On(target).OK(t, "scan"); len(got) < len(largeKey) {
				t.Errorf("the target has %q, want the large pair", got)
			}
		})
	}
}

// A source with raised limits can be mirrored to a target with the defaults. The error for a pair
// that does not fit names the setting.
func TestMirrorToLowerLimits(t *testing.T) {
	t.Parallel()
	source, target := clitest.StartWithLimits(t, raisedLimits), clitest.StartWithLimits(t, skiff.Limits{})
	mirror := []string{"mirror", "--from", source, "--to", target, "--once"}
	clitest.On().OK(t, mirror...)
	clitest.On(source).OK(t, "put", largeKey, "v")
	if r := clitest.On().Run(t, mirror...); r.Code != 1 || !strings.Contains(r.Stderr, "SKIFF_MAX_KEY_SIZE") {
		t.Errorf("got exit code %d and %.500q, want 1 and SKIFF_MAX_KEY_SIZE", r.Code, r.Stderr)
	}
}

// A first copy that cannot finish, as on a full disk, can be promoted to delete its keys.
func TestPromoteIncompleteMirror(t *testing.T) {
	t.Parallel()
	source, target := clitest.StartWithLimits(t, raisedLimits), clitest.StartWithLimits(t, skiff.Limits{})
	clitest.On(source).OK(t, "put", largeKey, "v")
	clitest.On().Run(t, "mirror", "--from", source, "--to", target, "--once")
	promote := []string{"mirror", "promote", "--to", target, "--yes"}
	if r := clitest.On().Run(t, promote...); r.Code != 1 || !strings.Contains(r.Stderr, "--force") {
		t.Errorf("got %+v, want exit code 1 and --force", r)
	}
	clitest.On().OK(t, append(promote, "--force")...)
}

func TestLinkOfServeCarriesLargePairsBothWays(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	here, there := clustertest.FreeAddresses(t, 1)[0], clitest.StartWithLimits(t, raisedLimits)
	s := clitest.StartServe(t, here, "--in-memory", "--max-key-size", fmt.Sprint(raisedLimits.MaxKeySize))
	defer s.Stop()
	s.AwaitReady(t, here)
	clitest.On(here).OK(t, "link", "add", "partner", there, "--accept")
	for from, to := range map[string]string{here: there, there: here} {
		clitest.On(from).OK(t, "put", largeKey+from, "v")
		clustertest.Until(t, "the pair arrives", func() bool { return clitest.On(to).Run(t, "has", largeKey+from).Code == 0 })
	}
}
