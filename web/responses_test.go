package web_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/web"
)

// phone is a slow client: it receives the first bytes of a response, and then stalls until goOn is
// closed.
type phone struct {
	*httptest.ResponseRecorder // records the status and the header

	begun, stalled, goOn, ended chan struct{} // closed in this order, goOn by the test
	taken                       int
}

func (p *phone) Write(part []byte) (int, error) {
	if p.taken == 0 {
		p.Body.Write(part[:min(len(part), 500)]) // keep the start, which may be an error text
		close(p.begun)
	}
	if p.taken < slowly && p.taken+len(part) >= slowly {
		close(p.stalled)
		<-p.goOn
	}
	p.taken += len(part)
	return len(part), nil
}

const (
	slowly  = 10_000  // bytes that a phone receives before it stalls
	picture = 2 << 20 // the size of a large value
)

// load sends one request per phone. goOn lets the phones continue, and leave disconnects them.
func load(t *testing.T, handler http.Handler, path string, phones int) (all []*phone, goOn, leave func()) {
	t.Helper()
	ctx, leave := context.WithCancel(t.Context())
	resume := make(chan struct{})
	goOn = sync.OnceFunc(func() { close(resume) })
	t.Cleanup(goOn)

	for range phones {
		p := &phone{httptest.NewRecorder(), make(chan struct{}), make(chan struct{}), resume, make(chan struct{}), 0}
		all = append(all, p)
		go func() {
			defer close(p.ended)
			handler.ServeHTTP(p, httptest.NewRequestWithContext(ctx, "GET", "http://localhost"+path, nil))
		}()
	}
	return all, goOn, leave
}

// await waits until a phone has reached a point.
func (p *phone) await(t *testing.T, point <-chan struct{}) {
	t.Helper()
	select {
	case <-point:
	case <-p.ended:
		t.Fatalf("the response ended early, after %d bytes: %d %.500s", p.taken, p.Code, p.Body)
	}
}

func (p *phone) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// live returns how many bytes this process uses after a garbage collection.
func live() int64 {
	runtime.GC()
	runtime.GC() // the second collection empties sync.Pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc) //nolint:gosec // no process has so much
}

// However many slow clients download a large value, it is in memory once, on a node and on a
// gateway.
func TestManyLoadOneValue(t *testing.T) {
	testmode.OnlyFull(t)
	c := clustertest.New(t, 1, clustertest.InMemory)
	clustertest.MustPut(t, c.Node(0).DB(), "picture", strings.Repeat("x", picture))

	for kind, db := range map[string]*skiff.DB{
		"node":   c.Node(0).DB(),
		"client": clustertest.DialFrom(t, c, c.Addrs...),
	} {
		handler, before := openHandler(db, web.Options{}), live()
		phones, goOn, _ := load(t, handler, "/kv/picture", 400)
		for _, p := range phones {
			p.await(t, p.stalled)
		}

		if more := live() - before; more > 10*picture {
			t.Errorf("400 slow clients of a %s hold %d MiB, want at most 10 copies of the value", kind, more>>20)
		}

		goOn()
		for _, p := range phones {
			<-p.ended
			if p.taken != picture || p.Header().Get("ETag") == "" {
				t.Fatalf("a slow client got %d bytes and headers %v, want the whole value and an ETag",
					p.taken, p.Header())
			}
		}
	}
}

// However many slow clients watch a prefix, a large value written there is in memory once.
func TestManyWatchOneValue(t *testing.T) {
	testmode.OnlyFull(t)
	db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
	pages, goOn, leave := load(t, openHandler(db, web.Options{}), "/watch?prefix=p", 100)
	for _, p := range pages {
		p.await(t, p.begun)
	}

	before := live()
	clustertest.MustPut(t, db, "picture", strings.Repeat("x", picture))
	for _, p := range pages {
		p.await(t, p.stalled)
	}

	if more := live() - before; more > 20*picture { // the node's state and log have it, too
		t.Errorf("100 watches hold %d MiB, want at most 20 copies of the value", more>>20)
	}

	leave()
	goOn()
	for _, p := range pages {
		<-p.ended
	}
}

// Slow clients of lists do not make a gateway hold large values beyond the response budget.
func TestListsRespectResponseBudget(t *testing.T) {
	testmode.OnlyFull(t)
	c := clustertest.New(t, 1, clustertest.InMemory)
	db := c.Node(0).DB()
	clustertest.MustPut(t, db, "list/1", strings.Repeat("x", 2*slowly))
	for _, key := range []string{"list/2", "taken"} {
		clustertest.MustPut(t, db, key, strings.Repeat("x", picture))
	}

	// the response budget holds one picture
	handler := openHandler(clustertest.DialFrom(t, c, c.Addrs...), web.Options{Memory: 1 << 20, Timeout: time.Hour})
	phones, free, _ := load(t, handler, "/kv/taken", 1)
	phones[0].await(t, phones[0].stalled)

	before := live()
	phones, goOn, _ := load(t, handler, "/kv?prefix=list/", 50)
	for _, p := range phones {
		p.await(t, p.stalled)
	}

	if more := live() - before; more > 10*picture {
		t.Errorf("50 lists need %d MiB, want at most 10 copies of the value", more>>20)
	}

	free()
	goOn()
	for _, p := range phones {
		<-p.ended
	}
}

// A request that exceeds the response budget waits, and then gets 503. Small requests do not wait.
func TestResponseBudgetExhausted(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		large := strings.Repeat("x", 2<<20)
		for _, key := range []string{"taken", "other"} {
			clustertest.MustPut(t, db, key, large)
		}
		clustertest.MustPut(t, db, "begins", "")
		clustertest.MustPut(t, db, "small", large[:60<<10])
		handler := openHandler(db, web.Options{Memory: 1 << 20}) // the response budget holds one large value

		get := func(path string, headers ...string) (*httptest.ResponseRecorder, time.Duration) {
			begun, answer := time.Now(), httptest.NewRecorder()
			r := httptest.NewRequestWithContext(t.Context(), "GET", "http://localhost"+path, nil)
			for i := 0; i < len(headers); i += 2 {
				r.Header.Set(headers[i], headers[i+1])
			}
			handler.ServeHTTP(answer, r)
			return answer, time.Since(begun)
		}

		_, goOn, _ := load(t, handler, "/kv/taken", 3)
		synctest.Wait()
		for _, path := range []string{"/kv/other", "/kv?prefix=other"} {
			if answer, took := get(path); answer.Code != 503 || answer.Header().Get("Retry-After") == "" ||
				took != 10*time.Second {
				t.Errorf("%s at the memory limit: got %d %.200s after %v, want 503, Retry-After, 10s",
					path, answer.Code, answer.Body, took)
			}
		}

		for _, path := range []string{"/kv/small", "/kv?prefix=small"} {
			if answer, took := get(path); answer.Code != 200 || took > 0 {
				t.Errorf("%s at the memory limit: got %d after %v, want 200 immediately", path, answer.Code, took)
			}
		}

		waiting, _ := visit(t.Context(), handler, "10.0.0.1", "/kv/other")
		if _, ended := waiting(); ended {
			t.Error("a request did not wait at the memory limit")
		}
		if answer, took := get("/kv/other", "If-None-Match", "*"); answer.Code != 304 || took > 0 {
			t.Errorf("a response without a body: got %d after %v, want 304 immediately", answer.Code, took)
		}

		list, _ := visit(t.Context(), handler, "10.0.0.1", "/kv")
		time.Sleep(5 * time.Second)
		if _, ended := list(); ended {
			t.Error("a list did not wait at the memory limit")
		}

		goOn()
		if waited, ended := list(); !ended || strings.Count(waited, "\n") != 4 {
			t.Errorf("the list has %d bytes, want a complete list of 4 lines", len(waited))
		} else if answer, _ := get("/kv"); answer.Body.String() != waited {
			t.Error("a list that waited for memory differs from one that did not")
		}
		if answer, took := get("/kv/other"); answer.Code != 200 || answer.Body.Len() != len(large) || took > 0 {
			t.Errorf("with free memory: got %d, %d bytes after %v, want 200, all, no wait",
				answer.Code, answer.Body.Len(), took)
		}
	})
}

// One client's slow downloads of large values do not starve other clients.
func TestSlowClientDoesNotStarveOthers(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		handler := openHandler(db, web.Options{Memory: 8 << 20}) // the response budget holds 11 pictures
		for i := range 13 {
			clustertest.MustPut(t, db, fmt.Sprint("picture", i), strings.Repeat("x", picture))
		}

		for i := range 12 {
			load(t, handler, fmt.Sprint("/kv/picture", i), 1)
		}
		synctest.Wait()

		answer, _ := visit(t.Context(), handler, "10.0.0.1", "/kv/picture12")
		if body, ended := answer(); !ended || len(body) != picture {
			t.Errorf("another client got %d bytes (finished: %v), want the whole value", len(body), ended)
		}
	})
}

// Once there is memory for a value, all requests that waited for it get it, however slow the first
// client is.
func TestManyWaitForMemory(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		for _, key := range []string{"taken", "other"} {
			clustertest.MustPut(t, db, key, strings.Repeat("x", picture))
		}
		handler := openHandler(db, web.Options{Memory: 1 << 20}) // the response budget holds one picture

		_, free, _ := load(t, handler, "/kv/taken", 1)
		synctest.Wait()
		phones, goOn, _ := load(t, handler, "/kv/other", 50)
		synctest.Wait()

		free()
		for _, p := range phones {
			p.await(t, p.stalled)
		}

		goOn()
		for _, p := range phones {
			<-p.ended
		}
	})
}

// A watch that exceeds the response budget resumes at its cursor when memory is free. After a
// timeout it is closed, so that its client reconnects.
func TestWatchWaitsForMemory(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		large := strings.Repeat("x", 2<<20)
		clustertest.MustPut(t, db, "taken", large)
		handler := openHandler(db, web.Options{Memory: 1 << 20})
		for wait, events := range map[time.Duration]int{5 * time.Second: 2, 15 * time.Second: 0} {
			pages, goOn, leave := load(t, handler, "/watch?prefix=new", 1)
			goOn()
			phones, goOn, _ := load(t, handler, "/kv/taken", 1)
			synctest.Wait()

			clustertest.MustPut(t, db, "new", large)
			clustertest.MustPut(t, db, "newer", large)
			time.Sleep(wait)

			goOn()
			<-phones[0].ended
			synctest.Wait()

			if got := pages[0].taken / len(large); got != events {
				t.Errorf("with room after %v, the watch has sent %d large values, want %d", wait, got, events)
			}
			if ended := pages[0].hasEnded(); ended != (events == 0) {
				t.Errorf("with free memory after %v: watch closed = %v, want the opposite", wait, ended)
			}

			leave()
			<-pages[0].ended
		}
	})
}

// Concurrent requests share a value only if each may read it, and only within the same database.
func TestSharedValues(t *testing.T) {
	c, _ := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{
		"mail":  {Read: clustertest.Prefixes("mail/")},
		"other": {Read: clustertest.Prefixes("other/")},
	})
	db, value := c.Node(0).DB(), strings.Repeat("x", 100<<10)
	own, tenants := new(leveldb.Batch), new(leveldb.Batch) // written with the same version
	own.Put([]byte("mail/1"), []byte(value))
	tenants.Put([]byte("mail/1"), []byte(strings.ToUpper(value)))
	_, err := db.WriteIf(clustertest.Context(t), own, db.Extension("tenant").Also(tenants))
	require.NoError(t, err)

	byRole := openHandler(db, web.Options{Timeout: time.Minute})
	byTenant := openHandler(db, web.Options{Timeout: time.Minute, DB: func(r *http.Request) (*skiff.DB, error) {
		if r.TLS.ServerName == "tenant" {
			return db.Extension("tenant"), nil
		}
		return db.As("mail"), nil
	}})

	var all sync.WaitGroup
	for range 30 {
		for _, test := range []struct {
			handler    http.Handler
			name, want string
			status     int
		}{
			{byRole, "mail", "x", 200}, {byRole, "other", "{", 403},
			{byTenant, "", "x", 200}, {byTenant, "tenant", "X", 200},
		} {
			all.Go(func() {
				r := httptest.NewRequestWithContext(t.Context(), "GET", "https://localhost/kv/mail/1", nil)
				r.TLS = &tls.ConnectionState{
					ServerName:     test.name,
					VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: test.name}}}},
				}
				answer := httptest.NewRecorder()
				test.handler.ServeHTTP(answer, r)
				if answer.Code != test.status || !strings.HasPrefix(answer.Body.String(), test.want) {
					t.Errorf("%q gets %d, %.100s, want %d, %.100s",
						test.name, answer.Code, answer.Body, test.status, test.want)
				}
			})
		}
	}
	all.Wait()
}

// A shared value is never older than the request that receives it.
func TestSharedValuesAreCurrent(t *testing.T) {
	testmode.OnlyFull(t)
	db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
	// the response budget holds one value
	handler, padding := openHandler(db, web.Options{Memory: 64 << 10}), strings.Repeat("x", 100<<10)
	var written atomic.Int64
	clustertest.MustPut(t, db, "k", "0"+padding)

	var readers sync.WaitGroup
	for range 40 {
		readers.Go(func() {
			for written.Load() < 100 {
				least, answer := written.Load(), httptest.NewRecorder()
				handler.ServeHTTP(answer,
					httptest.NewRequestWithContext(t.Context(), "GET", "http://localhost/kv/k", nil))
				number, _, _ := strings.Cut(answer.Body.String(), "x")
				if n, err := strconv.ParseInt(number, 10, 64); err != nil || n < least {
					t.Errorf("got %d %.10q, want a value of at least %d", answer.Code, answer.Body, least)
					return
				}
			}
		})
	}

	for n := range int64(100) {
		clustertest.MustPut(t, db, "k", fmt.Sprint(n+1)+padding)
		written.Store(n + 1)
	}
	readers.Wait()
}

// Hung reads block neither reads of other small values, nor stale reads, nor reads of the same key
// with other permissions.
func TestReadsThatHang(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		follower := c.Follower()
		cutOff, connected := c.Node(follower).DB(), c.Node(c.WaitLeader()).DB()
		for _, key := range []string{"k", "other", "new"} {
			clustertest.MustPut(t, connected, key, "v")
		}

		handler := openHandler(connected, web.Options{DB: func(r *http.Request) (*skiff.DB, error) {
			if strings.HasPrefix(r.RemoteAddr, "10.0.0.2:") {
				return cutOff, nil
			}
			return connected, nil
		}})

		get := func(path string) {
			t.Helper()
			answer, _ := visit(t.Context(), handler, "10.0.0.1", path)
			time.Sleep(time.Second)
			if body, ended := answer(); !ended || body != "v" {
				t.Errorf("%s: finished = %v with body %s, want true and v", path, ended, body)
			}
		}

		get("/kv/k")

		c.Isolate(follower)
		for i := range 100 {
			visit(t.Context(), handler, "10.0.0.2", fmt.Sprint("/kv/hangs", i))
		}
		visit(t.Context(), handler, "10.0.0.2", "/kv/new")

		get("/kv/k")
		get("/kv/new")
		get("/kv/other?read=stale")
	})
}
