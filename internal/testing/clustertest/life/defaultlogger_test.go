package life_test

import (
	"log"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// These tests replace slog.Default, so they do not run in parallel.

// defaultLog is the output of slog.Default, at all levels.
type defaultLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func captureDefaultLog(t *testing.T) *defaultLog {
	logger, output, flags := slog.Default(), log.Writer(), log.Flags()
	t.Cleanup(func() {
		slog.SetDefault(logger)
		log.SetOutput(output)
		log.SetFlags(flags)
	})

	l := new(defaultLog)
	slog.SetDefault(slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug})))
	return l
}

func (l *defaultLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *defaultLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func withDefaults(o *skiff.Options) { o.Logger, o.Timing = nil, skiff.Timing{} }

func TestWaitingNodeSaysWhyByDefault(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		logged := captureDefaultLog(t)
		c := clustertest.Prepare(t, 3, withDefaults)
		c.Start(0)
		time.Sleep(time.Minute)

		if got := logged.String(); !strings.Contains(got, "level=WARN") || !strings.Contains(got, "10.0.0.2") {
			t.Errorf("got the log %q, want a warning that names a missing member", got)
		}
	})
}

func TestHealthyClusterLogsNothingByDefault(t *testing.T) {
	testmode.OnlyFull(t)
	random := rand.New(rand.NewPCG(clustertest.Seed(t), 0))
	for range 4 {
		clustertest.Bubble(t, func(t *testing.T) {
			logged := captureDefaultLog(t)
			size := 1 + 2*random.IntN(3)
			c := clustertest.Prepare(t, size, withDefaults)
			authority := clustertest.NewAuthority(t) // plaintext is worth a warning
			c.ChangeNode = func(i int, o *skiff.Options) { o.TLS = authority.MemberTLS(c.Addrs[i]) }
			c.Net.SetLinks(memnet.Link{Delay: time.Duration(random.IntN(20)) * time.Millisecond})
			wantEmptyLog := func(step string) {
				t.Helper()
				time.Sleep(15 * time.Second)
				if got := logged.String(); got != "" {
					t.Fatalf("%d nodes, %s: got this log, want none:\n%s", size, step, got)
				}
			}

			for i := range size {
				c.Start(i)
				time.Sleep(time.Duration(random.IntN(3)) * 200 * time.Millisecond)
			}
			c.WaitReady()
			c.Put(0, "k")
			wantEmptyLog("the first start")

			joined := c.Add(func(o *skiff.Options) { o.Join = c.Addrs[:1] })
			c.WaitReady()
			wantEmptyLog("a join")

			require.NoError(t, c.Node(0).TransferLeadership(clustertest.Context(t), c.Addrs[joined]))
			wantEmptyLog("an election")

			for i := range c.Nodes {
				c.Stop(i)
			}
			logged = captureDefaultLog(t) // members that go away may be logged
			for i := range c.Nodes {
				c.Start(i)
				time.Sleep(time.Duration(random.IntN(3)) * 200 * time.Millisecond)
			}
			c.WaitReady()
			wantEmptyLog("a restart of all")
		})
	}
}
