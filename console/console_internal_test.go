package console

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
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

// fetch returns the view that a page's poll receives.
func fetch(t *testing.T, h http.Handler) (v view) {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/debug/skiff/state", nil))
	if err := json.Unmarshal(w.Body.Bytes(), &v); err != nil {
		t.Fatalf("%v: %.200s", err, w.Body)
	}
	return v
}

// The cluster is polled once a second, however many pages are open, and never without an open page.
func TestPollsOnceASecondForAllPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked []time.Time
		h := pageHandler(newObserver(func(context.Context) situation {
			time.Sleep(300 * time.Millisecond) // simulates the duration of a poll
			asked = append(asked, time.Now())
			return *example("a", "b", "c")
		}))

		var open sync.WaitGroup
		for i := range 20 {
			open.Go(func() {
				time.Sleep(time.Duration(i) * 70 * time.Millisecond)
				for range 10 {
					fetch(t, h)
					time.Sleep(time.Second)
				}
			})
		}
		open.Wait()

		for i := range asked[1:] {
			if wait := asked[i+1].Sub(asked[i]); wait < time.Second {
				t.Errorf("got a poll interval of %v, want at least 1s", wait)
			}
		}
		if len(asked) < 10 {
			t.Errorf("got %d polls, want at least 10", len(asked))
		}

		before := len(asked)
		time.Sleep(time.Hour)
		if len(asked) != before {
			t.Errorf("got %d polls without an open browser, want 0", len(asked)-before)
		}
	})
}

// While a member is unresponsive, each poll runs into its timeout. Pages still share the results.
func TestPagesShareSlowPolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 2 * time.Second
		h := pageHandler(newObserver(func(context.Context) situation {
			time.Sleep(timeout)
			return *example("a", "b", "c")
		}))

		var open sync.WaitGroup
		for i := range 20 {
			open.Go(func() {
				time.Sleep(time.Duration(i) * 70 * time.Millisecond)
				for range 10 {
					begun := time.Now()
					fetch(t, h)
					if took := time.Since(begun); took > 2*timeout {
						t.Errorf("the request took %v, want at most twice the timeout", took)
					}
					time.Sleep(time.Second)
				}
			})
		}
		open.Wait()
	})
}

// await polls once a second, like an open page, until the view has the given sign and headline. It
// returns how long that took.
func await(t *testing.T, h http.Handler, sign, head string) time.Duration {
	t.Helper()
	var v view
	for begun := time.Now(); time.Since(begun) < time.Minute; time.Sleep(time.Second) {
		if v = fetch(t, h); v.Sign == sign && strings.Contains(v.Head, head) {
			return time.Since(begun)
		}
	}
	t.Fatalf("want headline %q, got %s", head, v.Head)
	return 0
}

// Within five seconds, the page reports a node that is down, an unresponsive node, and a lost
// quorum. It returns to healthy by itself.
func TestReportsFailures(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		h := Handler(c.Node(0))
		within := func(what string, took time.Duration) {
			t.Helper()
			if took > 5*time.Second {
				t.Errorf("%s: the web UI updated after %v, want at most 5s", what, took)
			}
		}

		await(t, h, signOK, "Healthy: 3 of 3 voters are up")

		c.StopAbruptly(2)
		within("a node is killed", await(t, h, signWarn, "1 of 3 voters down: 10.0.0.3 unreachable since"))
		c.Start(2)
		within("it is back", await(t, h, signOK, "Healthy"))

		c.Net.Partition(c.Addrs, c.Addrs[:2], c.Addrs[2:])
		within("a node is silent", await(t, h, signWarn, "1 of 3 voters down: 10.0.0.3 unreachable since"))
		c.Net.Heal()
		await(t, h, signOK, "Healthy")

		c.StopAbruptly(1)
		c.StopAbruptly(2)
		within("two nodes are killed", await(t, h, signBad, "No quorum: 10.0.0.2 and 10.0.0.3 unreachable since"))
		c.Start(1)
		c.Start(2)
		await(t, h, signOK, "Healthy")
	})
}

// Events that occur while no page is open are shown when a page opens.
func TestRemembersWhileNoPageIsOpen(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, clustertest.InMemory)
		var h http.Handler
		for i := range c.Nodes {
			if i == 0 {
				c.Nodes[0] = c.NewNode(0)
				h = Handler(c.Nodes[0]) // before it starts
				require.NoError(t, c.Nodes[0].Start(t.Context()))
				continue
			}
			c.Start(i)
		}
		c.WantOneCluster()

		begun := time.Now()
		clustertest.MustPut(t, c.Node(0).DB(), "secret key", "secret value")
		time.Sleep(5 * time.Minute)

		v := fetch(t, h)
		if want := "has been the leader since " + begun.Format("15:04"); !strings.Contains(v.Head, want) {
			t.Errorf("got the headline %q, want %q in it", v.Head, want)
		}
		if n := len(v.Samples); n < 99 || n > 101 {
			t.Errorf("got %d samples in five minutes, want 99 to 101", n)
		}

		writes := 0.
		for _, s := range v.Samples {
			writes += s.Writes * sampleEvery.Seconds()
		}
		if writes < 0.9 {
			t.Errorf("the chart shows %v writes, want at least 0.9", writes)
		}

		if text, _ := json.Marshal(v); strings.Contains(string(text), "secret") {
			t.Errorf("the web UI exposes keys or values: %s", text)
		}
	})
}

// A node can be not ready although there is a leader. Writes continue in that case.
func TestNotReadyWithALeader(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.ReadyVoters = 3 })
		h := Handler(c.Node(0))

		time.Sleep(time.Minute)
		c.StopAbruptly(2)
		time.Sleep(time.Minute)

		if c.Node(0).Stats().Ready {
			t.Error("the node is ready, want not ready")
		}
		for _, n := range fetch(t, h).Notes {
			if strings.Contains(n.Text, "writes") {
				t.Errorf("unexpected event about writes: %s", n.Text)
			}
		}
	})
}

func TestWarningsNameNoKeys(t *testing.T) {
	h := newHistory()
	h.onEvent(skiff.Warning{Err: skiffError(`an Update has conflicted with its own write of "user/\"1" 10 times`)})
	if want := "an Update has conflicted with its own write of … 10 times"; h.notes[0].Text != want {
		t.Errorf("%q, want %q", h.notes[0].Text, want)
	}
}

type skiffError string

func (e skiffError) Error() string { return string(e) }

// Under any mount path, the page loads only allowed resources, and is read-only.
func TestPageIsServedBelowAnyPath(t *testing.T) {
	h := pageHandler(newObserver(func(context.Context) situation { return *three() }))
	for _, test := range []struct {
		method, path, kind string
		status             int
	}{
		{"GET", "/", "text/html", 200},
		{"GET", "/debug/skiff/", "text/html", 200},
		{"GET", "/debug/skiff/page.css", "text/css", 200},
		{"GET", "/debug/skiff/page.js", "text/javascript", 200},
		{"GET", "/state", "application/json", 200},
		{"GET", "/debug/skiff/ping", "", 204},
		{"GET", "/nothing", "text/plain", 404},
		{"GET", "/console.go", "text/plain", 404},
		{"POST", "/", "text/plain", 405},
		{"POST", "/change", "text/plain", 405},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(test.method, test.path, nil))
		if w.Code != test.status || !strings.HasPrefix(w.Header().Get("Content-Type"), test.kind) {
			t.Errorf("%s %s: got %d %s, want %d with content type %s",
				test.method, test.path, w.Code, w.Header(), test.status, test.kind)
		}
		if policy := w.Header().Get("Content-Security-Policy"); w.Code == 200 &&
			(!strings.HasPrefix(policy, "default-src 'none';") || strings.Contains(policy, "unsafe")) {
			t.Errorf("%s: got the policy %q, want default-src 'none' first, and nothing unsafe", test.path, policy)
		}
	}
}

// The event list reports a lost disk only for a member that had data.
func TestReadmissionEvent(t *testing.T) {
	for hadData, want := range map[bool]string{false: "joined", true: "was readmitted with an empty disk"} {
		h := newHistory()
		h.onEvent(skiff.Readmitted{Peer: "/dns/db-3/tcp/9490", HadData: hadData})
		if len(h.notes) != 1 || h.notes[0].Text != want {
			t.Errorf("notes: %+v, want %q", h.notes, want)
		}
	}
}
