package main

import (
	"errors"
	"net"
	"slices"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Only a replica asks its supervisor for a restart after it was removed.
func TestExitAfterRemoval(t *testing.T) {
	for isReplica, want := range map[bool]error{true: skiff.ErrNodeRemoved, false: nil} {
		addresses, ctx := clustertest.FreeAddresses(t, 2), clustertest.Context(t)
		voter := clustertest.StartNode(t, ctx, addresses[0], skiff.Options{InMemory: true})
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		exited := make(chan error, 1)
		go func() {
			exited <- run(ctx, l, addresses[1], skiff.Options{InMemory: true, Nonvoter: isReplica, Join: addresses[:1]})
		}()
		clustertest.Until(t, "the service is ready", func() bool {
			peers, _ := voter.DB().Cluster().Peers(ctx)
			return len(peers) == 2 && !slices.ContainsFunc(peers, func(p skiff.MemberStatus) bool { return p.Stats == nil || !p.Stats.Ready })
		})
		require.NoError(t, voter.Leave(ctx, addresses[1]))
		if err := <-exited; !errors.Is(err, want) {
			t.Errorf("replica: %t; got %v, want %v", isReplica, err, want)
		}
	}
}
