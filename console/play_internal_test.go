package console

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// playground implements Playground with a test cluster.
type playground struct {
	c *clustertest.Cluster

	mu    sync.Mutex
	nodes []*skiff.Node
	cuts  [][2]int
}

func newPlayground(t *testing.T) *playground {
	// tolerates the CPU load of a starting browser
	c := clustertest.New(t, 3, func(o *skiff.Options) { o.HeartbeatTimeout = time.Second })
	return &playground{c: c, nodes: slices.Clone(c.Nodes)}
}

func (p *playground) Nodes() []*skiff.Node {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.nodes)
}

func (p *playground) Cuts() [][2]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.cuts)
}

func (p *playground) Stop(i int) error {
	p.c.StopAbruptly(i)
	return nil
}

func (p *playground) Start(_ context.Context, i int) error {
	started := p.c.Start(i)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[i] = started
	return nil
}

func (p *playground) Cut(a, b int, cut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !cut {
		p.c.Net.Heal()
		p.cuts = nil
		return
	}
	p.c.Net.Cut(p.c.Addrs[a], p.c.Addrs[b])
	p.c.Net.Cut(p.c.Addrs[b], p.c.Addrs[a])
	p.cuts = append(p.cuts, [2]int{a, b})
}

// post presses a button.
func post(t *testing.T, h http.Handler, form string) (v view) {
	t.Helper()
	r := httptest.NewRequest(http.MethodPost, "http://127.0.0.1:9000/change", strings.NewReader(form))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Origin", "http://127.0.0.1:9000")

	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	if w.Code != http.StatusOK {
		t.Fatalf("%s: got %d %s, want status 200", form, w.Code, w.Body)
	}
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &v))
	return v
}

func TestPlayground(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		p := newPlayground(t)
		h := local(Play(p))
		keysOf := func(node int, want ...[2]string) {
			t.Helper()
			var got [][2]string
			for begun := time.Now(); time.Since(begun) < time.Minute; time.Sleep(time.Second) {
				if got = fetch(t, h).Members[node].Keys; slices.Equal(got, want) {
					return
				}
			}
			t.Fatalf("node %d has %q, want %q", node+1, got, want)
		}

		await(t, h, signOK, "Healthy: 3 of 3 voters are up, and node")
		green, blue := [2]string{"colour", "<b>green</b>"}, [2]string{"boat", "blue"}
		post(t, h, "do=write&key=colour&value="+url.QueryEscape(green[1]))
		for i := range 3 {
			keysOf(i, green)
		}

		leader := fetch(t, h).Leader
		v := post(t, h, "do=stop&node="+string(rune('0'+leader)))
		if v.Members[leader].Runs || !slices.Equal(v.Members[leader].Keys, [][2]string{green}) {
			t.Errorf("the stopped node: got %+v, want it not running, with only %q", v.Members[leader], green)
		}
		await(t, h, signWarn, "1 of 3 voters down: node")
		post(t, h, "do=write&key=boat&value=blue")
		post(t, h, "do=start&node="+string(rune('0'+leader)))
		await(t, h, signOK, "Healthy")
		keysOf(leader, blue, green)

		leader = fetch(t, h).Leader
		other := (leader + 1) % 3
		v = post(t, h, "do=cut&node="+string(rune('0'+min(leader, other)))+
			"&other="+string(rune('0'+max(leader, other))))
		if v.Sign != signWarn || !strings.HasPrefix(v.Head, "Partition") || len(v.Cuts) != 1 {
			t.Errorf("after a partition: got %+v, want a warning and one partitioned link", v)
		}
		post(t, h, "do=cut&node="+string(rune('0'+min(leader, other)))+"&other="+string(rune('0'+max(leader, other))))
		await(t, h, signOK, "Healthy")
	})
}

// A partition between the followers lowers the fault tolerance. Once a follower is isolated, the page
// names the side that accepts writes.
func TestPlaygroundExplainsPartitions(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		p := newPlayground(t)
		h := local(Play(p))
		require.NoError(t, p.nodes[0].TransferLeadership(clustertest.Context(t), p.c.Addrs[0]))
		await(t, h, signOK, "Healthy")

		v := post(t, h, "do=cut&node=1&other=2")
		if v.Head != "Partition: node 2 cannot reach node 3." || !strings.Contains(v.Todo, "may not survive") {
			t.Errorf("followers partitioned: got %q, want a warning about both", v.diagnosis)
		}

		v = post(t, h, "do=cut&node=0&other=2")
		if want := "Only the leader's side accepts writes: node 1 and node 2."; !strings.HasPrefix(v.Todo, want) {
			t.Errorf("a follower isolated: got %q, want %q", v.diagnosis, want)
		}
	})
}

func TestPlaygroundShowsWeakenedAndRemovedNodes(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		p := newPlayground(t)
		h := local(Play(p))

		weakenAndRemove(t, p)
		await(t, h, signWarn, "No fault tolerance: a quorum needs both voters")

		var roles []string
		for _, m := range fetch(t, h).Members {
			roles = append(roles, m.Role)
		}
		if want := []string{"weakened", "leader", "removed"}; !slices.Equal(roles, want) {
			t.Errorf("the roles are %q, want %q", roles, want)
		}
	})
}

// weakenAndRemove makes node 2 the leader, removes node 3, and weakens node 1.
func weakenAndRemove(t *testing.T, p *playground) {
	t.Helper()
	ctx := clustertest.Context(t)
	require.NoError(t, p.nodes[0].TransferLeadership(ctx, p.c.Addrs[1]))
	require.NoError(t, p.nodes[1].Leave(ctx, p.c.Addrs[2]))
	<-p.nodes[2].Done()
	require.NoError(t, p.nodes[0].Weaken(ctx, time.Hour))
}

// A playground knows its partitions, so it does not announce an election that cannot succeed.
func TestPartitionsWithoutQuorum(t *testing.T) {
	for _, test := range []struct {
		s    *situation
		cuts [][2]int
		want string
	}{
		{three().elect(-1), [][2]int{{0, 1}, {0, 2}}, "Electing"},
		{three().elect(-1), [][2]int{{0, 1}, {0, 2}, {1, 2}}, "No quorum"},
		{three().elect(-1).kill(0, 1), [][2]int{{0, 2}}, "No quorum"},
	} {
		test.s.playground, test.s.cuts = true, test.cuts
		if got := test.s.judged().diagnose().Head; !strings.HasPrefix(got, test.want) {
			t.Errorf("with the partitions %v: got %q, want %q", test.cuts, got, test.want)
		}
		if got := test.s.verdict.Tolerance; test.want == "No quorum" && got > 0 {
			t.Errorf("with the partitions %v: tolerates %d failures without a quorum", test.cuts, got)
		}
	}
}

// Keys that look the same after clipping count separately. Otherwise the page would read all keys
// of a node each second.
func TestShowsKeysThatLookTheSame(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		half := strings.Repeat("k", 100)
		for _, different := range []string{"1", "2", "3", "4"} {
			clustertest.MustPut(t, c.Node(0).DB(), half+different+half, "v")
		}

		same := [2]string{half[:18] + "…" + half[:18], "v"}
		if got := newestKeys(t.Context(), c.Nodes[0]); !slices.Equal(got.newest, [][2]string{same, same, same}) ||
			got.note() != "latest 3 of 4 keys" {
			t.Errorf("got %q, %q; want %q three times, and 'latest 3 of 4 keys'", got.newest, got.note(), same)
		}

		for i := range keysRead {
			clustertest.MustPut(t, c.Node(0).DB(), formatCount(i), "v")
		}
		if got := newestKeys(t.Context(), c.Nodes[0]).note(); got != "3 of over 100 keys" {
			t.Errorf("got %q, want '3 of over 100 keys'", got)
		}
	})
}

// local makes requests look as if they came from a page on this machine.
func local(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Host = "127.0.0.1:9000"
		h.ServeHTTP(w, r)
	})
}

// untouched is a Playground that fails the test if it is modified.
type untouched struct {
	Playground
	t *testing.T
}

func (u untouched) Nodes() []*skiff.Node { return nil }
func (u untouched) Cuts() [][2]int       { return nil }
func (u untouched) Stop(int) error       { u.t.Error("a node was stopped"); return nil }

// Any page in a browser can send requests to this machine. Only the playground's own page may change and read it.
func TestOtherPagesCannotUseThePlayground(t *testing.T) {
	h := Play(untouched{t: t})
	for _, test := range []struct {
		what, method, host, origin, site, body string
		status                                 int
	}{
		{"the page itself", "GET", "127.0.0.1:9000", "", "same-origin", "", 200},
		{"its name", "GET", "localhost:9000", "", "same-origin", "", 200},
		{"by IPv6", "GET", "[::1]:9000", "", "same-origin", "", 200},
		{"a page elsewhere", "POST", "127.0.0.1:9000", "https://evil.example", "cross-site", "do=stop&node=0", 403},
		{"one of an old browser", "POST", "127.0.0.1:9000", "https://evil.example", "", "do=stop&node=0", 403},
		{"another port", "POST", "127.0.0.1:9000", "http://127.0.0.1:8000", "same-site", "do=stop&node=0", 403},
		{"a name that points here", "POST", "evil.example:9000", "http://evil.example:9000", "same-origin",
			"do=stop&node=0", 403},
		{"the same, which reads", "GET", "evil.example:9000", "", "same-origin", "", 403},
		{"a change by GET", "GET", "127.0.0.1:9000", "", "cross-site", "", 404},
		{"no such node", "POST", "127.0.0.1:9000", "http://127.0.0.1:9000", "same-origin", "do=stop&node=7", 409},
		{"no node", "POST", "127.0.0.1:9000", "http://127.0.0.1:9000", "same-origin", "do=write&key=a&value=b", 409},
		{"too much", "POST", "127.0.0.1:9000", "http://127.0.0.1:9000", "same-origin",
			"do=write&value=" + strings.Repeat("x", 100_000), 409},
	} {
		path := "/state"
		if test.method == http.MethodPost || test.status == 404 {
			path = "/change?do=stop&node=0"
		}
		r := httptest.NewRequest(test.method, "http://"+test.host+path, strings.NewReader(test.body))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Origin", test.origin)
		r.Header.Set("Sec-Fetch-Site", test.site)

		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != test.status {
			t.Errorf("%s: %d %s, want %d", test.what, w.Code, w.Body, test.status)
		}
	}
}
