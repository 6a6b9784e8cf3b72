package life_test

import (
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A write that waits for a leader causes a SlowRequest event that attributes the time to that wait.
// The node's Stats include the request from then on.
func TestSlowRequestWithoutLeader(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		reports := c.Node(0).Subscribe(10, skiff.KindSlowRequest)
		if s := c.Node(0).Stats(); s.SlowRequest != nil {
			t.Errorf("got slow request %+v, want none yet", s.SlowRequest)
		}

		c.StopAbruptly(1)
		c.StopAbruptly(2)
		time.Sleep(time.Second) // until node 0 notices the loss of quorum
		time.AfterFunc(3*time.Second, func() { c.Start(1) })
		c.Put(0, "k")

		r := clustertest.NextOf[skiff.SlowRequest](t, reports).Times
		if r.Request != "write" {
			t.Errorf("got a report of a %q, want a write", r.Request)
		}
		if r.Leader < 3*time.Second || r.Total-r.Leader > time.Second { // the quorum returns after 3 s
			t.Errorf("got %+v, want at least 3s of waiting for a leader, and at most 1s for the rest", r)
		}
		if parts := r.Leader + r.Queue + r.Commit + r.Apply; parts != r.Total {
			t.Errorf("the parts of %+v add up to %v, want the total", r, parts)
		}

		time.Sleep(time.Minute)
		if s := c.Node(0).Stats().SlowRequest; s == nil || s.RequestTimes != r || s.Ago < time.Minute {
			t.Errorf("%+v, want %+v", s, r)
		}
	})
}

// On high-latency links, writes wait for the commit. Only a few are reported, each with the count
// of unreported slow requests.
func TestSlowRequestsAreReportedRarely(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.HeartbeatTimeout, o.RPCTimeout = 20*time.Second, 30*time.Second })
		leader := c.WaitLeader()
		reports := c.Node(leader).Subscribe(100, skiff.KindSlowRequest)

		c.Net.SetLinks(memnet.Link{Delay: time.Second})
		begun := time.Now()
		for time.Since(begun) < 2*time.Minute {
			c.Put(leader, "k")
		}

		r := clustertest.NextOf[skiff.SlowRequest](t, reports)
		if r.Times.Commit < time.Second || r.Times.Commit < r.Times.Total/2 || r.Others != 0 {
			t.Errorf("first report: got %+v, want mostly commit time, and Others = 0", r)
		}
		if r := clustertest.NextOf[skiff.SlowRequest](t, reports); r.Others == 0 {
			t.Errorf("second report: got %+v, want Others > 0", r)
		}
		if more := len(reports.C); more < 2 || more > 5 {
			t.Errorf("%d more reports in two minutes, want 2 to 5", more)
		}
	})
}

// A slow read that fails is reported with its error. Fast requests are not reported, and a negative
// SlowRequest option disables the reports.
func TestSlowRequestThatFails(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.ChangeNode = func(i int, o *skiff.Options) {
			if i == 1 {
				o.SlowRequest = -1
			}
		}
		c.StartAll()
		reports, none := c.Node(0).Subscribe(10, skiff.KindSlowRequest), c.Node(1).Subscribe(10, skiff.KindSlowRequest)

		if _, err := c.Node(0).DB().Get([]byte("k"), nil); err != leveldb.ErrNotFound || len(reports.C) > 0 {
			t.Errorf("%v, and %d reports, want ErrNotFound and no report", err, len(reports.C))
		}

		c.StopAbruptly(2)
		c.Isolate(0)
		for i := range 2 {
			if _, err := c.Node(i).DB().Get([]byte("k"), nil); err == nil {
				t.Error("a read without quorum succeeded")
			}
		}

		if r := clustertest.NextOf[skiff.SlowRequest](t, reports).Times; r.Request != "read" || !strings.Contains(r.Error, "leader") {
			t.Errorf("got %+v, want a read with an error about the leader", r)
		}
		if len(none.C) > 0 {
			t.Errorf("%d reports with a negative SlowRequest, want 0", len(none.C))
		}
	})
}

// Stats omit a slow request's error, because it may name a key that the reader of the statistics
// has no permission for.
func TestStatsOmitSlowRequestError(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.SlowRequest = time.Millisecond })
		c.Net.SetLinks(memnet.Link{Delay: 5 * time.Millisecond})
		reports := c.Node(0).Subscribe(10, skiff.KindSlowRequest)
		time.Sleep(time.Minute) // so that the next slow request is reported
		_, err := c.Node(0).DB().WriteIf(t.Context(), new(leveldb.Batch), skiff.IfPresent([]byte("secret")))
		if r := clustertest.NextOf[skiff.SlowRequest](t, reports).Times; err == nil || !strings.Contains(r.Error, "secret") {
			t.Errorf("got %v, reported as %+v, want an error, and a report with 'secret'", err, r)
		}
		if s := c.Node(0).Stats().SlowRequest; s == nil || s.Error != "" {
			t.Errorf("the node's stats have %+v, want a slow request without its error text", s)
		}
	})
}
