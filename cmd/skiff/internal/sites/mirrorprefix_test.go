package sites_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

func TestNewPrefixOfMirrorNeedsInto(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "mirror", "add", "m", "--from", clitest.AddressesOf(clitest.StartNodes(t, 1))[0], "--prefix", "slaes/")
	c.OK(t, "mirror", "add", "m", "--prefix", "slaes/", "--rate", "1000")

	r := c.Run(t, "mirror", "add", "m", "--prefix", "sales/")
	if r.Code != 2 || !strings.Contains(r.Stderr, "--into sales/") {
		t.Errorf("got %+v, want a usage error that suggests --into sales/", r)
	}
	c.OK(t, "mirror", "add", "m", "--prefix", "sales/", "--into", "sales/")
}
