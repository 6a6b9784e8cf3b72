package web_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/web"
)

// paced is a request body that takes a fixed time for each 16 KiB.
type paced struct {
	io.Reader
	perPiece time.Duration
}

func (p paced) Read(b []byte) (int, error) {
	const piece = 16 << 10
	n, err := p.Reader.Read(b[:min(len(b), piece)])
	time.Sleep(p.perPiece * time.Duration(n) / piece)
	return n, err
}

// upload describes PUTs that run in parallel.
type upload struct {
	body     string
	takes    time.Duration // to send the body if the server never waits
	length   int64         // the Content-Length, -1 for none
	encoding string
}

// run sends 16 PUTs at once, and counts their status codes.
func (u upload) run(t *testing.T, client *http.Client) map[int]int {
	var mu sync.Mutex
	var all sync.WaitGroup
	statuses := map[int]int{}
	for i := range 16 {
		all.Go(func() {
			body := paced{strings.NewReader(u.body), u.takes * (16 << 10) / time.Duration(len(u.body))}
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPut,
				fmt.Sprint("https://example.com/kv/", i), body)
			if err != nil {
				t.Error(err)
				return
			}

			r.ContentLength = u.length
			r.Header.Set("Content-Encoding", u.encoding)
			answer, err := client.Do(r)
			if err != nil {
				t.Error(err)
				return
			}
			_ = answer.Body.Close()

			mu.Lock()
			defer mu.Unlock()
			statuses[answer.StatusCode]++
		})
	}
	all.Wait()
	return statuses
}

// uploadClient serves a new node in a bubble, and returns a client. Over HTTP/2, all requests of
// the client share one connection.
func uploadClient(t *testing.T, memory int64, http2 bool, config *http.HTTP2Config) (*http.Client, *skiff.DB) {
	t.Helper()
	c := clustertest.New(t, 1, clustertest.InMemory)
	db := c.Node(0).DB()

	server := httptest.NewUnstartedServer(openHandler(db, web.Options{
		Memory: memory,
		DB:     func(*http.Request) (*skiff.DB, error) { return db, nil },
	}))

	_ = server.Listener.Close() // a bubble needs an in-memory listener
	address, err := multiaddr.NewMultiaddr("/ip4/10.0.0.9/tcp/443")
	require.NoError(t, err)
	server.Listener, err = c.Net.Host("server").Listen(t.Context(), address)
	require.NoError(t, err)

	server.EnableHTTP2, server.Config.HTTP2, server.Config.ReadTimeout = http2, config, 10*time.Second
	server.StartTLS()
	t.Cleanup(func() { server.CloseClientConnections(); server.Close() })

	client := server.Client()
	client.Transport.(*http.Transport).DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return c.Net.Host("client").Dial(ctx, address)
	}

	answer, err := client.Head("https://example.com/kv/none") // opens the connection
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	return client, db
}

// The sizes have the same ratio as the largest value and the default of Options.Memory.
const (
	uploadSize   = 500_000
	uploadMemory = 4 << 20
)

// All of 16 parallel uploads succeed, although together they need twice the memory budget.
func TestParallelUploads(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	value := strings.Repeat("x", uploadSize)
	packed := stored(t, value)

	for _, test := range []struct {
		name  string
		http2 bool
		upload
	}{
		{name: "HTTP/1.1", body: value, takes: 2 * time.Second, length: uploadSize},
		{name: "HTTP/2", http2: true, body: value, takes: 2 * time.Second, length: uploadSize},
		{name: "chunked", body: value, takes: 2 * time.Second, length: -1},
		{
			name:     "gzip",
			body:     packed,
			takes:    2 * time.Second,
			length:   int64(len(packed)),
			encoding: "gzip",
		},
		{
			name:   "HTTP/1.1, waiting longer than all timeouts",
			body:   value,
			takes:  50 * time.Second,
			length: uploadSize,
		},
		{
			name:   "HTTP/2, waiting longer than all timeouts",
			http2:  true,
			body:   value,
			takes:  50 * time.Second,
			length: uploadSize,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				client, db := uploadClient(t, uploadMemory, test.http2, web.HTTP2Config())
				if got := test.run(t, client); got[http.StatusNoContent] != 16 {
					t.Fatalf("status codes: got %v, want 204 for all 16", got)
				}
				clustertest.WantValue(t, db, "15", value)
			})
		})
	}
}

// With net/http's default windows, a request that waits for memory stalls its whole HTTP/2
// connection. It gets 503, so that the others finish and none is blamed with 408.
func TestParallelUploadsWithSharedWindow(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		client, _ := uploadClient(t, uploadMemory, true, nil)
		got := upload{strings.Repeat("x", uploadSize), 2 * time.Second, uploadSize, ""}.run(t, client)
		if got[http.StatusNoContent] == 0 || got[http.StatusNoContent]+got[http.StatusServiceUnavailable] != 16 {
			t.Errorf("status codes: got %v, want only 204 and 503, and at least one 204", got)
		}
	})
}

// Clients that stall hold memory for what they have sent, not for what they have announced.
func TestStalledUploadsDoNotBlockOthers(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name          string
		clients, sent int
		length        int64
	}{
		{name: "small bodies, more than their reserve holds", clients: 40, sent: 33_000, length: 33_010},
		{name: "large bodies, barely begun", clients: 100, sent: 5000, length: uploadMemory / 4},
		{name: "chunked bodies", clients: 8, sent: 70_000, length: -1},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
				handler := openHandler(db, web.Options{Memory: uploadMemory})

				for range test.clients {
					defer stall(t, handler, test.sent, test.length)()
				}
				synctest.Wait()

				for _, size := range []int{10, 50_000, uploadSize} {
					if status := put(t, handler,
						bytes.NewReader(make([]byte, size)), int64(size)); status != http.StatusNoContent {
						t.Errorf("a PUT of %d bytes: got %d, want status 204", size, status)
					}
				}
			})
		})
	}
}

// Middleware that decompresses a body can leave a Content-Length that is too small.
func TestBodyLongerThanAnnounced(t *testing.T) {
	db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
	handler, value := openHandler(db, web.Options{Memory: uploadMemory}), strings.Repeat("x", uploadSize)
	for _, length := range []int64{0, 100, 100_000} {
		if status := put(t, handler, strings.NewReader(value), length); status != http.StatusNoContent {
			t.Fatalf("Content-Length %d: got %d, want status 204", length, status)
		}
		clustertest.WantValue(t, db, "k", value)
	}
}

// stored returns content in gzip format without compression, like data that does not compress.
func stored(t *testing.T, content string) string {
	t.Helper()
	var packed bytes.Buffer
	w, err := gzip.NewWriterLevel(&packed, gzip.NoCompression)
	require.NoError(t, err)
	_, err = io.WriteString(w, content)
	require.NoError(t, err)
	require.NoError(t, w.Close())
	return packed.String()
}

// While uploads fill the budget, a new one gets 503 after Timeout, and a small body does not wait.
func TestUploadThatIsNotAdmitted(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		handler := openHandler(clustertest.New(t, 1, clustertest.InMemory).Node(0).DB(),
			web.Options{Memory: uploadMemory})

		for range 3 {
			defer stall(t, handler, uploadMemory/4-1, uploadMemory/4)()
		}
		synctest.Wait()

		for size, want := range map[int]int{uploadSize: http.StatusServiceUnavailable, 50_000: http.StatusNoContent} {
			begun := time.Now()
			status := put(t, handler, bytes.NewReader(make([]byte, size)), int64(size))
			if waited := time.Since(begun) >= 10*time.Second; status != want ||
				waited != (want == http.StatusServiceUnavailable) {
				t.Errorf("a PUT of %d bytes: %d after %v, want %d, with a wait of at least 10s only for 503",
					size, status, time.Since(begun), want)
			}
		}
	})
}

// put writes the key k, and returns the status code.
func put(t *testing.T, handler http.Handler, body io.Reader, length int64) int {
	r, answer :=
		httptest.NewRequestWithContext(t.Context(), "PUT", "http://localhost/kv/k", body), httptest.NewRecorder()
	r.ContentLength = length
	handler.ServeHTTP(answer, r)
	return answer.Code
}

// stall starts a PUT that sends only some bytes, until abort is called.
func stall(t *testing.T, handler http.Handler, sent int, length int64) (abort func()) {
	rest, client := io.Pipe()
	go put(t, handler, io.MultiReader(bytes.NewReader(make([]byte, sent)), rest), length)
	return func() { client.CloseWithError(io.ErrUnexpectedEOF) }
}
