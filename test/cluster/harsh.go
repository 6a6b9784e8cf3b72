package cluster

import (
	"testing"

	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
)

// Harsh is a [Lossy] cluster whose network can be degraded: all links between nodes, and to
// clients, go through a proxy.
type Harsh struct{ Lossy }

var _ nemesis.Degrader = Harsh{}

// NewHarsh is like NewLossy, but routes all connections through the proxy.
func NewHarsh(t testing.TB, o Options) Harsh {
	t.Helper()
	o.proxied = true
	return Harsh{NewLossy(t, o)}
}

// Degrade implements nemesis.Degrader.
func (c Harsh) Degrade(l nemesis.Link) { c.proxy.Degrade(memnet.Link(l)) }

// Heal implements nemesis.System.
func (c Harsh) Heal() {
	c.proxy.Degrade(memnet.Link{})
	c.Lossy.Heal()
}
