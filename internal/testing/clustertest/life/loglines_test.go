package life_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A peer that is down for a long time causes one log line when it disconnects, one every ten
// minutes, and one when it reconnects. Neither a loss of quorum nor a stop is logged as an error.
func TestLogLinesOfDownPeer(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		lines := &recorder{}
		c := clustertest.New(t, 3, func(o *skiff.Options) {
			o.InMemory, o.HeartbeatTimeout, o.Logger = true, 500*time.Millisecond, slog.New(lines)
		})
		time.Sleep(time.Second) // until each node has logged that it is ready
		leader, away := c.WaitLeader(), c.Follower()

		c.Stop(away)
		lines.take()
		time.Sleep(25 * time.Minute)
		if told := lines.take(); len(told) != 3 {
			t.Errorf("got log lines %q in 25 minutes, want 3", told)
		}

		c.Start(away)
		time.Sleep(time.Second)
		if told := lines.take(); !slices.Contains(told, "INFO peer answers again") {
			t.Errorf("the peer's return was not logged: %q", told)
		}

		for i := range c.Nodes {
			if i != leader {
				c.Stop(i)
			}
		}
		time.Sleep(25 * time.Minute)
		if told := lines.take(); len(told) > 40 {
			t.Errorf("without a quorum: got log lines %q, want at most 40", told)
		}

		c.Stop(leader)
		for _, line := range lines.all {
			if strings.HasPrefix(line, "ERROR") {
				t.Error(line)
			}
		}
	})
}

// A follower logs a new leader exactly once.
func TestFollowerLogsNewLeader(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		logs := []*recorder{{}, {}, {}}
		c := clustertest.Prepare(t, 3, clustertest.InMemory)
		c.ChangeNode = func(i int, o *skiff.Options) { o.Logger = slog.New(logs[i]) }
		c.StartAll()
		old := c.WaitLeader()
		for _, log := range logs {
			log.take()
		}

		c.StopAbruptly(old)
		time.Sleep(time.Minute)

		for i, log := range logs {
			want := 1
			if i == old || i == c.WaitLeader() {
				want = 0
			}
			if lines := log.take(); strings.Count(strings.Join(lines, "\n"), "INFO following a new leader") != want {
				t.Errorf("node %d should log the leader %d times: %q", i, want, lines)
			}
		}
	})
}

// recorder is a log handler that stores the level and the text of each record.
type recorder struct {
	mu  sync.Mutex
	all []string
	was int // number of records that have been taken
}

func (r *recorder) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelInfo }
func (r *recorder) WithAttrs([]slog.Attr) slog.Handler           { return r }
func (r *recorder) WithGroup(string) slog.Handler                { return r }

func (r *recorder) Handle(_ context.Context, record slog.Record) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.all = append(r.all, record.Level.String()+" "+record.Message)
	return nil
}

// take returns the records since the last call.
func (r *recorder) take() []string {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	defer func() { r.was = len(r.all) }()
	return r.all[r.was:]
}

func TestWeakenIsLogged(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		lines := &recorder{}
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.Logger = slog.New(lines) })
		require.NoError(t, clustertest.Dial(c).Cluster().Weaken(clustertest.Context(t), c.Addrs[c.Follower()], time.Minute))
		synctest.Wait()
		if told := lines.take(); !slices.Contains(told, "INFO weakened: this node does not campaign for a while") {
			t.Errorf("got the log lines %q, want one about the weakening", told)
		}
	})
}
