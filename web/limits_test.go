package web_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/web"
)

// visit sends a request from an address. It returns a function that reports the response so far,
// once all goroutines are blocked.
func visit(
	ctx context.Context, handler http.Handler, address, path string,
) (answer func() (body string, ended bool), leave func()) {
	ctx, leave = context.WithCancel(ctx)
	r := httptest.NewRequestWithContext(ctx, "GET", "http://localhost"+path, nil)
	r.RemoteAddr = address + ":1234"

	w, done := httptest.NewRecorder(), make(chan struct{})
	go func() {
		defer close(done)
		handler.ServeHTTP(w, r)
	}()

	return func() (string, bool) {
		synctest.Wait()
		select {
		case <-done:
			return w.Body.String(), true
		default:
			return w.Body.String(), false
		}
	}, leave
}

// If the tabs of one address use all regular slots, extra slots remain for lists and for other
// addresses.
func TestManyTabs(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		clustertest.MustPut(t, db, "k", "v")
		handler := openHandler(db, web.Options{MaxStreams: 16})

		watches := func(address string) (n int) {
			for {
				answer, _ := visit(t.Context(), handler, address, "/watch")
				if body, ended := answer(); ended {
					if !strings.Contains(body, "retry: ") {
						t.Errorf("a watch ends with %q, want text with 'retry: '", body)
					}
					return n
				}
				n++
			}
		}

		if n := watches("10.0.0.1"); n != 16 {
			t.Errorf("the first address has %d watches, want 16", n)
		}

		for _, address := range []string{"10.0.0.1", "10.0.0.2"} {
			answer, _ := visit(t.Context(), handler, address, "/kv")
			if body, _ := answer(); !strings.HasPrefix(body, `{"key":"k"`) {
				t.Errorf("a list for %s: got %s, want it to start with the key k", address, body)
			}
		}

		if second, third, fourth := watches("10.0.0.2"), watches("10.0.0.3"),
			watches("10.0.0.4"); second != 1 || third != 1 || fourth != 0 {
			t.Errorf("other addresses have %d, %d and %d watches, want 1, 1 and 0", second, third, fourth)
		}
	})
}

// If slow clients use all slots for initial snapshots, the oldest snapshot is preempted after ten
// minutes.
func TestSlowSnapshotIsPreempted(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		clustertest.MustPut(t, db, "k", strings.Repeat("x", 1<<20))
		handler := openHandler(db, web.Options{MaxStreams: 128}) // two snapshot slots

		first, goOn, _ := load(t, handler, "/watch?state", 1)
		time.Sleep(5 * time.Minute)
		second, _, _ := load(t, handler, "/watch?state", 1)
		synctest.Wait()

		copied := func() bool {
			answer, leave := visit(t.Context(), handler, "10.0.0.1", "/watch?state")
			defer synctest.Wait()
			defer leave()
			body, _ := answer()
			return strings.Contains(body, "id: ")
		}

		if copied() {
			t.Error("a third initial snapshot was admitted")
		}

		time.Sleep(5 * time.Minute)
		for range 2 {
			if !copied() {
				t.Error("no initial snapshot was admitted after ten minutes")
			}
		}

		goOn()
		synctest.Wait()
		if !first[0].hasEnded() || second[0].hasEnded() {
			t.Errorf("first snapshot closed: %v, second: %v, want only the first",
				first[0].hasEnded(), second[0].hasEnded())
		}
	})
}

// slowLink is a client that receives 3 KB per second.
type slowLink struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (l *slowLink) SetWriteDeadline(t time.Time) error {
	l.deadline = t
	return nil
}

func (l *slowLink) Write(part []byte) (int, error) {
	time.Sleep(time.Duration(len(part)) * time.Second / 3000)
	if time.Now().After(l.deadline) {
		return 0, os.ErrDeadlineExceeded
	}
	return l.ResponseRecorder.Write(part)
}

// Over a slow link, each kind of response delivers a large value and the data after it. On a
// gateway, that takes longer than its node keeps an idle snapshot open.
func TestSlowLink(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, value := clustertest.New(t, 1, clustertest.InMemory), strings.Repeat("x", 1<<20)
		clustertest.MustPut(t, c.Node(0).DB(), "k", value)
		clustertest.MustPut(t, c.Node(0).DB(), "last", "")

		for kind, db := range map[string]*skiff.DB{
			"node":    c.Node(0).DB(),
			"gateway": clustertest.DialFrom(t, c, c.Addrs...),
		} {
			for path, last := range map[string]string{"/kv/k": "", "/kv": `"last"`, "/watch?state": `"last"`} {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				link := &slowLink{ResponseRecorder: httptest.NewRecorder()}
				openHandler(db, web.Options{}).ServeHTTP(link,
					httptest.NewRequestWithContext(ctx, "GET", "http://localhost"+path, nil))
				cancel()
				if !strings.Contains(link.Body.String(), value) || !strings.Contains(link.Body.String(), last) {
					t.Errorf("%s of a %s: %d bytes have arrived, want the whole value and %q",
						path, kind, link.Body.Len(), last)
				}
			}
		}
	})
}

// A slow client gets the changes made during its initial snapshot, even if the Raft log no longer
// has them. It keeps its snapshot slot until then, because these changes are buffered in memory.
func TestChangesDuringSnapshot(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, func(o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 20, 100*time.Millisecond, 10
		}).Node(0).DB()
		// one snapshot slot; a value takes ten seconds
		handler, value := openHandler(db, web.Options{MaxStreams: 64}), strings.Repeat("x", 30_000)
		clustertest.MustPut(t, db, "k/copied", value)

		link, ended := &slowLink{ResponseRecorder: httptest.NewRecorder()}, make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			defer close(ended)
			handler.ServeHTTP(link,
				httptest.NewRequestWithContext(ctx, "GET", "http://localhost/watch?prefix=k/&state", nil))
		}()

		time.Sleep(5 * time.Second)
		clustertest.MustPut(t, db, "k/changed", value)
		for range 100 {
			clustertest.MustPut(t, db, "other", "")
		}

		for _, free := range []bool{false, true} {
			time.Sleep(10 * time.Second)
			answer, leave := visit(t.Context(), handler, "10.0.0.1", "/watch?prefix=k/&state")
			if body, _ := answer(); strings.Contains(body, "event: reset") != free {
				t.Errorf("there is a place for another copy: %v, want %v", !free, free)
			}
			leave()
		}

		cancel()
		<-ended
		if got := link.Body.String(); strings.Count(got, value) != 2 || strings.Count(got, "event: reset") != 1 {
			t.Errorf("the client got %d values and %d resets, want 2 and 1",
				strings.Count(got, value), strings.Count(got, "event: reset"))
		}
	})
}
