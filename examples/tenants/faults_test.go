package main

import (
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A silent process, unlike a stopped one, refuses no connection. The processes have their own nodes,
// so this test cannot use skifftest's Outages.
func TestCustomersChangeWhileProcessIsSilent(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, network := clustertest.Context(t), memnet.New()
		var processes []*process
		for _, port := range ports {
			p, err := start(port, ports, t.TempDir(), skiff.NetworkOptions{Transport: network.Host(port)})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, p.stop()) })
			processes = append(processes, p)
		}
		acme := func(p *process) *skiff.DB {
			db, err := p.database(ctx, "acme")
			require.NoError(t, err)
			return db
		}

		connected, silent := processes[0], processes[2]
		require.NoError(t, connected.add(ctx, "acme"))
		clustertest.MustPut(t, acme(silent), "order", "old")

		network.Partition(ports, ports[:2])
		require.NoError(t, connected.drop(ctx, "acme"))
		require.NoError(t, connected.add(ctx, "acme"))
		clustertest.MustPut(t, acme(connected), "order", "new")

		network.Heal()
		clustertest.WantValue(t, acme(silent), "order", "new")
	})
}
