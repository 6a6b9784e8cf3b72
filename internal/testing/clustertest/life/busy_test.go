package life_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A process that is out of CPU says so, until the load is over. Package test/busy has whole clusters.
func TestOutOfCPUIsReported(t *testing.T) { // not parallel: it occupies the scheduler
	testmode.OnlyFull(t)
	logged := &clustertest.AwaitedText{Text: "this process is out of CPU, which", Seen: make(chan struct{})}
	c := clustertest.Prepare(t, 3, func(o *skiff.Options) { o.InMemory, o.Logger = true, slog.New(slog.NewTextHandler(logged, nil)) })
	node := c.Start(0) // without a quorum, calls time out
	client := clustertest.DialFrom(t, c, c.Addrs[0])

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var idle atomic.Bool
	defer idle.Store(true)
	for range 8 { // each runs for at least 10 ms at a time
		go func() {
			for !idle.Load() {
			}
		}()
	}
	clustertest.Until(t, "Stats reports the delay", func() bool { return node.Stats().SchedulerDelay > 0 })
	<-logged.Seen
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	for name, err := range map[string]error{
		"a put":          node.DB().WithContext(ctx).Put(nil, nil, nil),
		"a client's put": client.WithContext(ctx).Put(nil, nil, nil),
		"WaitReady":      node.WaitReady(ctx),
		"a node's reply": protocol.DecodeError(protocol.EncodeError(context.DeadlineExceeded)),
	} {
		if !errors.Is(err, context.DeadlineExceeded) || strings.Count(err.Error(), "process is out of CPU") != 1 {
			t.Errorf("%s: got %v, want a timeout that names its cause once", name, err)
		}
	}
	idle.Store(true)
	clustertest.Until(t, "the delay is 0 again", func() bool { return node.Stats().SchedulerDelay == 0 })
}
