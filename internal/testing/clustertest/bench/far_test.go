package bench_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
)

// BenchmarkFarMembers runs puts on the leader of three members with a round-trip time of 20 ms.
func BenchmarkFarMembers(b *testing.B) {
	c := clustertest.Prepare(b, 3, func(o *skiff.Options) { o.Timing = skiff.Timing{} })
	c.Net.SetLinks(memnet.Link{Delay: 10 * time.Millisecond})
	c.StartAll()
	for _, clients := range []int{1, 16, 64, 256} {
		b.Run(fmt.Sprintf("clients=%d", clients), func(b *testing.B) { runClients(b, c.Node(c.WaitLeader()).DB(), clients, putOne) })
	}
}
