package web_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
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
					if first := <-first; second != http.StatusNoContent || test.server > 0 && first != http.StatusGatewayTimeout {
						t.Fatalf("got the statuses %d and %d, want 204 last, and 504 first if the server gave up", first, second)
					}
					time.Sleep(time.Second)
					clustertest.WantPairs(t, f.DB(f.leader), nil, "k=second")
				}
			})
		})
	}
}

// A write whose token check is slow has not even begun when the next one arrives.
func TestDisconnectedWriteIsFencedByItsOwnClientOnly(t *testing.T) {
	for _, test := range []struct {
		name, nextClient string
		status           int
		pairs            []string
	}{
		{name: "same client", nextClient: "slow", status: http.StatusServiceUnavailable, pairs: []string{"b=second"}},
		{name: "other client", nextClient: "other", status: http.StatusNoContent, pairs: []string{"a=first", "b=second"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				db := skifftest.New(t, 1).DB(0)
				checked := make(chan struct{})
				handler := web.Handler(db, web.Options{DB: func(r *http.Request) (*skiff.DB, error) {
					if r.URL.Path == "/kv/a" {
						<-checked
					}
					return db, nil
				}})
				put := func(ctx context.Context, client, key, value string) int {
					w := httptest.NewRecorder()
					r := httptest.NewRequestWithContext(ctx, http.MethodPut, "http://localhost/kv/"+key, strings.NewReader(value))
					r.Header.Set("Authorization", "Bearer "+client)
					handler.ServeHTTP(w, r)
					return w.Code
				}

				// To the server, a client that half-closes its connection looks disconnected too.
				ctx, disconnect := context.WithCancel(t.Context())
				status := make(chan int)
				go func() { status <- put(ctx, "slow", "a", "first") }()
				disconnect()
				synctest.Wait()

				second := put(t.Context(), test.nextClient, "b", "second")
				close(checked)
				if first := <-status; first != test.status || second != http.StatusNoContent {
					t.Errorf("got the statuses %d and %d, want %d and 204", first, second, test.status)
				}
				clustertest.WantPairs(t, db, nil, test.pairs...)
			})
		})
	}
}
