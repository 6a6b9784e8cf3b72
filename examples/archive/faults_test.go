package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// archiveOn returns an archive with one cluster.
func archiveOn(db *skiff.DB) *archive {
	c := &cluster{name: "north", connected: make(chan struct{}), db: db}
	close(c.connected)
	return &archive{clusters: []*cluster{c}}
}

// Clients and proxies repeat a request after a 503, so a stored event must not get that status.
func TestStatusOfEventThatMissesItsLevel(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		a := archiveOn(c.DB(leader))
		c.SlowDisk((leader+1)%3, time.Minute)

		response := httptest.NewRecorder()
		request := httptest.NewRequest(http.MethodPost, "/events?commit=ALL", strings.NewReader("{}"))
		a.handler().ServeHTTP(response, request)

		stored := 0
		for _, err := range a.events(t.Context(), time.Time{}, time.Now()) {
			require.NoError(t, err)
			stored++
		}
		if response.Code != http.StatusGatewayTimeout || stored != 1 {
			t.Errorf("got the status %d and %d stored events, want 504 and 1: %s", response.Code, stored, response.Body)
		}
	})
}

func TestWatchResumesAfterLostHistory(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.TrailingLogs = 1 }))
		a := archiveOn(c.Client())
		cursors, seen := map[string]skiff.Cursor{}, map[string]bool{}
		watchBriefly := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			err := a.watch(ctx, cursors, func(e event) error {
				seen[string(e.key)] = true
				return nil
			})
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("watch: got %v, want it to run until its deadline", err)
			}
		}
		watchBriefly()

		const missed = 10
		for range missed {
			require.NoError(t, a.put(t.Context(), event{newKey(), []byte("{}")}, skiff.CommitQuorum))
		}
		require.NoError(t, c.Node(0).Snapshot(t.Context()))
		c.Stop(0) // a running node also has recent changes in memory
		c.Restart(0)

		watchBriefly()
		if len(seen) != missed {
			t.Errorf("the watch delivered %d events, want %d", len(seen), missed)
		}
	})
}

// An event is stored after a 200, and is not stored after a 503, which clients repeat.
func TestStatusesUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		a := archiveOn(c.Client())

		statuses := map[string]int{} // by event
		post := func(ctx context.Context) {
			body, response := strconv.Itoa(len(statuses)), httptest.NewRecorder()
			request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/events", strings.NewReader(body))
			a.handler().ServeHTTP(response, request)
			statuses[body] = response.Code
		}
		clustertest.During(t, func() { c.Outages(clusterTimeout) }, time.Minute, post)

		copies := map[string]int{}
		for e, err := range a.events(t.Context(), time.Time{}, time.Now()) {
			require.NoError(t, err)
			copies[string(e.value)]++
		}

		timeouts := 0
		for body, status := range statuses {
			switch n := copies[body]; {
			case status == http.StatusOK && n == 1, status == http.StatusServiceUnavailable && n == 0:
			case status == http.StatusGatewayTimeout && n <= 1:
				timeouts++
			default:
				t.Errorf("event %s got the status %d, and is stored %d times", body, status, n)
			}
		}
		if timeouts == 0 {
			t.Error("no request got a 504, want some")
		}
	})
}

// The request's deadline passes at the second cluster. The first one may still store the event.
func TestPutKeepsUnknownOutcomeOfEarlierCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		a := archiveOn(c.DB(0))
		a.clusters = append(a.clusters, &cluster{name: "unreachable", distance: 1})
		require.NoError(t, a.put(t.Context(), event{newKey(), []byte("{}")}, skiff.CommitQuorum))
		c.SlowDisk(0, 2*clusterTimeout)

		ctx, cancel := context.WithTimeout(t.Context(), clusterTimeout+time.Second)
		defer cancel()
		err := a.put(ctx, event{newKey(), []byte("{}")}, skiff.CommitQuorum)
		if !errors.Is(err, skiff.ErrUnknownOutcome) {
			t.Errorf("got %v, want ErrUnknownOutcome", err)
		}
	})
}
