package web

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// However many requests wait for a leader, the number of concurrent reads stays within the memory
// limit.
func TestConcurrentReadsAreLimited(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		follower := c.Follower()
		service := Handler(c.Node(follower).DB(), Options{Anonymous: c.Node(follower).DB()}).(*service)

		get := func(path string) (ended chan int) {
			ended = make(chan int, 1)
			go func() {
				answer := httptest.NewRecorder()
				service.ServeHTTP(answer,
					httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/kv/"+path, nil))
				ended <- answer.Code
			}()
			synctest.Wait()
			return ended
		}

		places := service.reads.slots
		<-get("missing")

		c.Isolate(follower)
		var waiting []chan int
		for i := range 20 {
			waiting = append(waiting, get("missing"), get(fmt.Sprint("unknown", i)))
		}
		if usage := places.Usage(); usage != 0 {
			t.Errorf("%d requests hold a read slot while there is no leader, want 0", usage)
		}

		all := places.NewShare()
		require.NoError(t, all.Acquire(context.Background(), 8))
		c.Net.Heal()
		c.WaitReady()
		synctest.Wait()
		for _, ended := range waiting {
			if len(ended) > 0 {
				t.Fatalf("a read finished without a slot, with status %d", <-ended)
			}
		}

		all.Release(8)
		for _, ended := range waiting {
			if status := <-ended; status != 404 {
				t.Errorf("with a free slot: got status %d, want 404", status)
			}
		}
	})
}

// Concurrent requests share a few reads, even if the key does not exist: it may get a large value
// at any time.
func TestPollersShareReads(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		follower := c.Follower()
		handler := Handler(c.Node(follower).DB(), Options{Anonymous: c.Node(follower).DB()})
		before := c.Node(follower).Stats().Reads.Linearizable.OK

		c.Isolate(follower)
		var polling sync.WaitGroup
		for range 10 * maxRunningReads {
			polling.Go(func() {
				answer := httptest.NewRecorder()
				handler.ServeHTTP(answer,
					httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/kv/missing", nil))
				if answer.Code != 404 {
					t.Errorf("got %d %s, want status 404", answer.Code, answer.Body)
				}
			})
		}
		synctest.Wait()

		c.Net.Heal()
		polling.Wait()
		if reads := c.Node(follower).Stats().Reads.Linearizable.OK - before; reads > maxRunningReads+1 {
			t.Errorf("%d requests need %d reads, want at most %d", 10*maxRunningReads, reads, maxRunningReads+1)
		}
	})
}

// Requests that share a read get the value even if some of them are canceled, including the request
// that was to read it. No state is leaked.
func TestSharedReadSurvivesCancellations(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		follower := c.Follower()
		clustertest.MustPut(t, c.Node(follower).DB(), "k", strings.Repeat("x", 100<<10))
		service := Handler(c.Node(follower).DB(), Options{Anonymous: c.Node(follower).DB()}).(*service)

		c.Isolate(follower)
		var staying sync.WaitGroup
		var leave []context.CancelFunc
		for i := range 5 * maxRunningReads {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			stays := i%5 == 4 // the first requests read, and some of them are canceled
			if !stays {
				leave = append(leave, cancel)
			}
			staying.Go(func() {
				answer := httptest.NewRecorder()
				service.ServeHTTP(answer,
					httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/kv/k", nil))
				if stays && (answer.Code != 200 || answer.Body.Len() != 100<<10) {
					t.Errorf("got status %d and %d bytes, want 200 and 100 KiB", answer.Code, answer.Body.Len())
				}
			})
			synctest.Wait()
		}

		for _, leave := range leave {
			leave()
		}
		c.Net.Heal()
		staying.Wait()

		if usage := service.responses.memory.Usage(); usage != 0 ||
			len(service.reads.keys) != 0 || len(service.responses.quotas) != 0 {
			t.Errorf("leaked %d bytes, %d quotas and %d keys",
				usage, len(service.responses.quotas), len(service.reads.keys))
		}
	})
}
