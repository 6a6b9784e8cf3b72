package cluster_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// The second source lacks a port, which stops the command before it sends a query to the network.
func TestStatsRefusesMDNSWithoutTLS(t *testing.T) {
	t.Parallel()
	c := clitest.On("mdns:shop", "dns:db.example")
	_, _, tlsFlags := clitest.MakeCertificates(t)

	with, without := c.Run(t, append([]string{"stats"}, tlsFlags...)...), c.Run(t, "stats")
	const refusal = "mdns:shop needs TLS"
	if strings.Contains(with.Stderr, refusal) || !strings.Contains(without.Stderr, refusal) || without.Code != 2 {
		t.Errorf("got %+v with TLS, and %+v without; want a usage error only without", with, without)
	}
}
