package powercut

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/skiffdb/skiff"
)

// addBallast grows the state to 24 MiB. A leader then keeps a backlog of 6 MiB, about 250 writes.
func addBallast(ctx context.Context, nodes []*skiff.Node) {
	noise, value := rand.NewChaCha8([32]byte{}), make([]byte, 256<<10)
	for i := 0; nodes[0].Stats().StateSize < 24<<20; i++ {
		_, _ = noise.Read(value) // never fails
		must(nodes[0].DB().Put(fmt.Appendf(nil, "ballast/%03d", i), value, nil), "add ballast")
	}
	for _, n := range nodes {
		must(n.ReadConsensus(ctx), "add ballast")
	}
}

// restartForever stops the last of three nodes until the others' snapshots are far beyond its log,
// and starts it again. It reports each time that the node catches up without a snapshot transfer.
func (b *boot) restartForever(ctx context.Context, nodes []*skiff.Node) {
	const missed = 40 // ten times TrailingLogs
	for n := nodes[2]; ; {
		must(n.Stop(ctx), "stop")
		target := nodes[0].Stats().LastIndex + missed
		for min(nodes[0].Stats().SnapshotIndex, nodes[1].Stats().SnapshotIndex) < target {
			time.Sleep(10 * time.Millisecond)
		}
		n = b.startNode(ctx, 2)
		transfers := n.Subscribe(1, skiff.KindTransferProgress)
		must(n.WaitReady(ctx), "wait until ready")
		must(n.ReadConsensus(ctx), "catch up")
		report{Replayed: len(transfers.C) == 0}.send()
	}
}
