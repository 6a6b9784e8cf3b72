package cluster_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// The second source lacks a port, which stops the command before it sends a query to the network.
func TestStatsWarnsOfMDNSWithoutTLS(t *testing.T) {
	t.Parallel()
	c := clitest.On("mdns:shop", "dns:db.example")
	_, _, tlsFlags := clitest.MakeCertificates(t)

	with, without := c.Run(t, append([]string{"stats"}, tlsFlags...)...), c.Run(t, "stats")
	const warning = "warning: mdns:shop needs TLS"
	if strings.Contains(with.Stderr, warning) || !strings.Contains(without.Stderr, warning) ||
		with.Code != without.Code {
		t.Errorf("got %+v with TLS, and %+v without; want only a warning more", with, without)
	}
}
