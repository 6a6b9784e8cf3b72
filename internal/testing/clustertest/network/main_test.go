// Package network tests connections between nodes: addresses, ports, firewalls and custom
// transports. Some tests use the real network.
package network_test

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }
