package main

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// TestMain lets the test binary run as a member, since startMember starts its own executable.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "member" {
		main()
		return
	}
	m.Run()
}

func TestTimeLimitOfCatchUpIsAResult(t *testing.T) {
	g, err := openGroup("skiff", t.TempDir(), 3, func(*memberOptions) {})
	require.NoError(t, err)
	defer g.close()
	l := &largeRun{group: g, config: config{largeRate: 1}}
	l.db, err = skiff.Dial(t.Context(), l.addresses(), skiff.DialOptions{})
	require.NoError(t, err)
	defer l.db.Close()
	_, err = l.loadChunk(t.Context(), batched, new(histogram))
	require.NoError(t, err)
	l.keys = batched
	leader, err := l.leader()
	require.NoError(t, err)
	follower := (leader + 1) % 3
	l.members[follower].kill()

	c := catchUp{run: l, leader: leader, member: follower, downtime: maxLag, limit: 0}
	result, err := c.measure(t.Context())
	require.NoError(t, err)
	text := renderCatchUps([]largeResult{{Outage: result}})
	if !strings.Contains(text, "not in sync after") || strings.Contains(text, "get, after") {
		t.Errorf("got\n%s\nwant a member that is not in sync, and no figures for the time after", text)
	}
	require.NoError(t, l.compare(t.Context(), nil))
}

func TestUnmeasuredCatchUpsHaveNoTable(t *testing.T) {
	if got := renderCatchUps([]largeResult{{Keys: 100}}); got != "" {
		t.Errorf("got\n%s\nwant nothing", got)
	}
}

func TestTransferCounterCountsRetries(t *testing.T) {
	var c transferCounter
	for _, event := range []struct {
		index uint64
		bytes int64
		want  int
	}{
		{index: 7, bytes: 1 << 20, want: 1},
		{index: 7, bytes: 2 << 20, want: 1},
		{index: 7, bytes: 1 << 20, want: 2},
		{index: 9, bytes: 2 << 20, want: 3},
	} {
		c.addProgress(time.Now(), event.index, event.bytes)
		if got := c.total().Count; got != event.want {
			t.Errorf("got %d transfers after %+v, want %d", got, event, event.want)
		}
	}
}

func TestSteadyLoadReportsTheAchievedRate(t *testing.T) {
	// Two workers are offered 100 calls per second.
	for _, test := range []struct {
		callTime time.Duration
		want     float64
	}{
		{callTime: time.Millisecond, want: 100},
		{callTime: 100 * time.Millisecond, want: 2 * 10},
	} {
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			load := newSteadyLoad(t.Context())
			log := load.start(10*time.Millisecond, func(*worker) error {
				time.Sleep(test.callTime)
				return nil
			}, new(worker), new(worker))
			time.Sleep(10 * time.Second)
			load.stop()
			if got := log.rate(begun, time.Now()); got < test.want-1 || got > test.want+1 {
				t.Errorf("calls of %v: got %v per second, want %v", test.callTime, got, test.want)
			}
		})
	}
}
