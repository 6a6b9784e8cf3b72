package web_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/web"
)

// frozenLeader is a handler at a follower, whose leader can be frozen.
type frozenLeader struct {
	*skifftest.Cluster
	leader  int
	handler http.Handler
}

func newFrozenLeader(t *testing.T, timeout time.Duration) frozenLeader {
	c := skifftest.New(t, 3)
	leader := c.WaitLeader()
	return frozenLeader{c, leader, openHandler(c.DB((leader+1)%3), web.Options{Timeout: timeout})}
}

// freeze freezes the leader for 20 ms. It then handles the requests of that time concurrently.
func (f frozenLeader) freeze() {
	f.Pause(f.leader)
	time.AfterFunc(20*time.Millisecond, func() { f.Resume(f.leader) })
}

// start starts a request, which the client gives up when ctx is done. The channel gets its status.
func (f frozenLeader) start(ctx context.Context, method, path, body string) <-chan int {
	status := make(chan int, 1)
	go func() {
		w := httptest.NewRecorder()
		r := httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, strings.NewReader(body))
		f.handler.ServeHTTP(w, r)
		status <- w.Code
	}()
	return status
}

func TestAbandonedRequestOverwritesNothing(t *testing.T) {
	testmode.OnlyFull(t)
	const soon = 12 * time.Millisecond
	for _, test := range []struct {
		name               string
		method, path, body string
		server, client     time.Duration // their timeouts
	}{
		{name: "504", method: http.MethodPut, path: "/kv/k", body: "first", server: soon, client: time.Hour},
		{name: "disconnected put", method: http.MethodPut, path: "/kv/k", body: "first", client: soon},
		{name: "disconnected delete", method: http.MethodDelete, path: "/kv/k", client: soon},
		{
			name:   "disconnected transaction",
			method: http.MethodPost,
			path:   "/txn",
			body:   `{"key":"k","value":"first"}`,
			client: soon,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				f := newFrozenLeader(t, test.server)
				for range 20 {
					<-f.start(t.Context(), http.MethodPut, "/kv/k", "opens the session")
					f.freeze()
					ctx, cancel := context.WithTimeout(t.Context(), test.client)
					first := f.start(ctx, test.method, test.path, test.body)
					time.Sleep(soon + time.Millisecond)
					cancel()

					second := <-f.start(t.Context(), http.MethodPut, "/kv/k", "second")
					if first := <-first; first != http.StatusGatewayTimeout || second != http.StatusNoContent {
						t.Fatalf("got the statuses %d and %d, want 504 and 204", first, second)
					}
					time.Sleep(time.Second)
					clustertest.WantPairs(t, f.DB(f.leader), nil, "k=second")
				}
			})
		})
	}
}

// To the server, a client that half-closes its connection looks disconnected.
func TestDisconnectedWriteOutlastsWritesOfOtherKeys(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		f := newFrozenLeader(t, 0)
		f.freeze()
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		first := f.start(ctx, http.MethodPut, "/kv/a", "first")
		time.Sleep(2 * time.Millisecond)

		second := <-f.start(t.Context(), http.MethodPut, "/kv/b", "second")
		if first := <-first; first != http.StatusNoContent || second != http.StatusNoContent {
			t.Errorf("got the statuses %d and %d, want 204 twice", first, second)
		}
	})
}
