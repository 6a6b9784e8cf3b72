package web_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/web"
)

// One service is ready at once, and calls ready twice. The other needs 15 s.
func TestRequestsWaitForServices(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		node, mux := c.NewNode(0), http.NewServeMux()

		var prepared *table.Table[string, int]
		quick := func(ctx context.Context, ready func()) error {
			ready()
			ready()
			<-ctx.Done()
			return ctx.Err()
		}
		slow := func(ctx context.Context, _ func()) error {
			time.Sleep(15 * time.Second)
			prepared = table.New[string, int](node.DB(), "rows/")
			return prepared.Put(ctx, "k", 1)
		}

		get := func(_ http.ResponseWriter, r *http.Request) error {
			_, err := prepared.Get(r.Context(), "k")
			return err
		}
		mux.Handle("/impatient", web.Func(5*time.Second, get))
		mux.Handle("/patient", web.Func(time.Minute, get))
		mux.Handle("/kv/", web.Handler(node.DB(), web.Options{Anonymous: node.DB(), Timeout: 5 * time.Second}))
		mux.HandleFunc("/metrics", func(http.ResponseWriter, *http.Request) {})

		begun := time.Now()
		s := serveNode(t, c, node, &http.Server{Handler: web.Probes(node, mux)}, quick, slow)
		s.wantStatus("/impatient", 503)
		if took := time.Since(begun).Round(time.Second); took != 5*time.Second {
			t.Errorf("the request waited for %v, want its timeout of 5 s", took)
		}

		require.NoError(t, node.WaitReady(t.Context()))
		s.wantStatus("/healthz", 200)
		s.wantStatus("/metrics", 200)
		s.wantStatus("/readyz", 503)
		s.wantStatus("/kv/k", 503)
		s.wantStatus("/patient", 200)
		s.wantStatus("/readyz", 200)

		s.signal()
		require.NoError(t, <-s.result)
	})
}

// The request in flight and the other service can still write. No cancellation hides the error.
func TestServiceErrorShutsDownInOrder(t *testing.T) {
	t.Parallel()
	for name, isSignaled := range map[string]bool{"while serving": false, "after a signal": true} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 1, nil)
				node := c.NewNode(0)

				errBroken := errors.New("broken")
				failing := func(_ context.Context, ready func()) error {
					ready()
					time.Sleep(3 * time.Second)
					return errBroken
				}
				lastWrite := errors.New("not tried")
				draining := func(ctx context.Context, ready func()) error {
					ready()
					<-ctx.Done()
					time.Sleep(20 * time.Second)
					lastWrite = node.DB().Put([]byte("last"), nil, nil)
					return ctx.Err()
				}

				server := &http.Server{Handler: web.Func(0, delayedPut(node, 5*time.Second))}
				s := serveNode(t, c, node, server, draining, failing)
				if isSignaled {
					time.AfterFunc(2*time.Second, s.signal)
				}
				s.wantStatus("/", 200)

				if err := <-s.result; !errors.Is(err, errBroken) {
					t.Errorf("Serve returned %v, want %v", err, errBroken)
				}
				if lastWrite != nil || node.Err() == nil {
					t.Errorf("the last write returned %v, and the node has %v; want nil, and a stop", lastWrite, node.Err())
				}
			})
		})
	}
}

func TestServiceErrorRefusesWaitingRequests(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		handler := web.Func(time.Minute, func(http.ResponseWriter, *http.Request) error {
			t.Error("the handler runs, although its service has failed")
			return nil
		})
		s := serveNode(t, c, c.NewNode(0), &http.Server{Handler: handler}, func(context.Context, func()) error {
			time.Sleep(time.Second)
			return context.Canceled // of its own, so it is a failure
		})

		s.wantStatus("/", 503)
		if err := <-s.result; !errors.Is(err, context.Canceled) {
			t.Errorf("Serve returned %v, want the service's error", err)
		}
	})
}
