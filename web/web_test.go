package web_test

import (
	"bufio"
	"context"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/web"
)

// send sends a request on a connection of its own. A connection that was opened in a synctest bubble
// must be closed there, but each httptest.Server.Close closes those of http.DefaultTransport.
func send(t *testing.T, r *http.Request) (*http.Response, error) {
	client := &http.Client{Transport: new(http.Transport)}
	t.Cleanup(client.CloseIdleConnections)
	return client.Do(r)
}

// serve returns the URL of a handler.
func serve(t *testing.T, db *skiff.DB, o web.Options) string {
	t.Helper()
	s := httptest.NewServer(openHandler(db, o))
	t.Cleanup(func() { s.CloseClientConnections(); s.Close() })
	return s.URL
}

// call sends a request. headers alternates names and values.
func call(t *testing.T, method, url, body string, headers ...string) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	require.NoError(t, err)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
		if headers[i] == "Host" {
			r.Host = headers[i+1]
		}
	}

	answer, err := send(t, r)
	require.NoError(t, err)
	defer answer.Body.Close()
	content, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	return answer, string(content)
}

func TestRequests(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		url := serve(t, db, web.Options{})

		var version string
		for _, test := range []struct {
			method, path, body string
			headers            []string
			status             int
			want               string // a substring of the response
		}{
			{"GET", "/kv/a", "", nil, 404, "no such key"},
			{"PUT", "/kv/a", "1", nil, 204, ""},
			{"GET", "/kv/a", "", nil, 200, "1"},
			{"GET", "/kv/a", "", []string{"If-None-Match", "VERSION"}, 304, ""},
			{"GET", "/kv/a", "", []string{"If-None-Match", `"1", W/VERSION`}, 304, ""},
			{"GET", "/kv/a", "", []string{"If-None-Match", "*"}, 304, ""},
			{"GET", "/kv/a", "", []string{"If-None-Match", `"1"`}, 200, "1"},
			{"HEAD", "/kv/a", "", nil, 200, ""},
			{"GET", "/kv/a?read=stale", "", nil, 200, "1"},
			{"GET", "/kv/a?read=old", "", nil, 400, "stale"},
			{"PUT", "/kv/a", "2", []string{"If-None-Match", "*"}, 412, "exists"},
			{"PUT", "/kv/a", "2", []string{"If-Match", "VERSION"}, 204, ""},
			{"PUT", "/kv/a", "3", []string{"If-Match", `"1"`}, 412, "not of version 1"},
			{"PUT", "/kv/a", "3", []string{"If-Match", `"1", "2"`}, 400, "single ETag"},
			{"PUT", "/kv/a", "3", []string{"If-Match", ""}, 400, "single ETag"},
			{"PUT", "/kv/a", "3", []string{"If-Match", `"5d-3ab"`}, 412, "5d-3ab"},
			{"PUT", "/kv/a", "3", []string{"If-Match", `"99999999999999999999"`}, 412, "no version"},
			{"GET", "/kv/a", "", []string{"If-Match", "CHANGED-gzip\""}, 200, "2"},
			{"GET", "/kv/a", "", []string{"If-Match", `"1", VERSION`}, 200, "2"},
			{"GET", "/kv/a", "", []string{"If-Match", "*"}, 200, "2"},
			{"GET", "/kv/a", "", []string{"If-Match", ""}, 200, "2"},
			{"GET", "/kv/a", "", []string{"If-Match", `"1"`}, 412, "does not match"},
			{"GET", "/kv/none", "", []string{"If-Match", `"1"`}, 404, "no such key"},
			{"GET", "/kv/a", "", []string{"If-None-Match", "W/CHANGED-gzip\""}, 304, ""},
			{"PUT", "/kv/a", "2", []string{"If-Match", "CHANGED-gzip\""}, 204, ""},
			{"PUT", "/kv/a", "2", []string{"If-Match", "W/CHANGED--gzip\""}, 204, ""},
			{"PUT", "/kv/a", "2", []string{"If-Match", "UNQUOTED"}, 204, ""},
			{"PUT", "/kv/a", "3", []string{"If-None-Match", ""}, 400, "must be *"},
			{"DELETE", "/kv/b", "", []string{"If-Match", "*"}, 412, "does not exist"},
			{"PUT", "/kv/x//../y", "a path", nil, 204, ""},
			{"GET", "/kv?key=x//../y", "", nil, 200, "a path"},
			{"PUT", "/kv/%ff%00", "\xfe", nil, 204, ""},
			{"GET", "/kv", "", nil, 200, `{"key":"a","value":"2"}` + "\n" +
				`{"key":"x//../y","value":"a path"}` + "\n" +
				`{"key_b64":"/wA=","value_b64":"/g=="}` + "\n"},
			{"GET", "/kv?prefix=x", "", nil, 200, `{"key":"x//../y","value":"a path"}` + "\n"},
			{"POST", "/txn", `{"if":"value","key":"a","value":"2"}` + "\r\n" +
				`{"op":"del","key":"a"}` + "\n\n" + `{"op":"put","key":"b","value":"moved"}`,
				nil, 200, `{"applied":true,"version":`},
			{"POST", "/txn", `{"if":"present","key":"a"}` + "\n" + `{"key":"b","value":"lost"}`,
				nil, 412, "does not exist"},
			{"POST", "/txn", `{"key":"b","value":"lost"}` + "\n" + `{"op":"move"}`, nil, 400, "line 2"},
			{"POST", "/txn", "", nil, 400, "no operations"},
			{"POST", "/txn", `{"key":"b","value":"lost"}`, []string{"If-Match", `"1"`}, 400, "name no key"},
			{"POST", "/txn", `{"key":"b","value":"lost"}`, []string{"If-None-Match", "*"}, 400, "name no key"},
			{"POST", "/txn?lease=5", `{"key":"b","value":"lost"}`, nil, 400, "ttl"},
			{"GET", "/kv/b", "", nil, 200, "moved"},
			{"DELETE", "/kv/b", "", nil, 204, ""},
			{"DELETE", "/kv/b", "", nil, 204, ""},
			{"POST", "/kv/b", "", nil, 405, "DELETE, GET, HEAD, PUT"},
			{"GET", "/", "", nil, 404, "/kv"},
			{"PUT", "/kv/large", strings.Repeat("x", 17<<20), nil, 413, "at most"},
			{"PUT", "/kv/large", strings.Repeat("x", 9<<20), nil, 413, "MaxValueSize"},
			{"GET", "/outcome/none", "", nil, 400, "token"},
			{"POST", "/lease?ttl=1", "", nil, 400, "30s"},
			{"POST", "/lease?ttl=1d", "", nil, 201, "86400"},
			{"POST", "/lease?ttl=1ms", "", nil, 400, "second"},
			{"POST", "/lease/17", "", nil, 404, "ended"},
			{"PUT", "/kv/a?lease=17", "1", nil, 409, "ended"},
			{"GET", "/kv/", "", nil, 400, "name one key"},
			{"PUT", "/kv/a?key=b", "1", nil, 400, "name one key"},
			{"GET", "/kv?after=a&limit=1", "", nil, 200, `{"key":"x//../y"`},
			{"GET", "/kv?prefix=a&prefix=b", "", nil, 400, "twice"},
			{"PUT", "/kv?key=a&key=b", "", nil, 400, "twice"},
			{"POST", "/kv", "v", nil, 400, "prefix=P"},
			{"POST", "/kv?prefix=e&after=a", "v", nil, 400, "POST takes only: prefix"},
			{"POST", "/kv?prefix=e", "v", []string{"If-Match", `"1"`}, 400, "name no key"},
			{"GET", "/kv?prefix=e", "", []string{"If-None-Match", "*"}, 400, "name no key"},
			{"DELETE", "/lease/17", "", []string{"If-Match", `"1"`}, 400, "name no key"},
			{"PUT", "/kv/a", "v", []string{"If-Unmodified-Since", "Sat, 01 Jan 2000 00:00:00 GMT"}, 400, "If-Match"},
			{"GET", "/kv/a?ttl=1h", "", nil, 400, "GET takes only: key, read"},
			{"PUT", "/kv/a?read=stale", "v", nil, 400, "PUT takes only"},
			{"DELETE", "/kv/a?ttl=1h", "", nil, 400, "DELETE takes only"},
			{"DELETE", "/kv/a?lease=17", "", nil, 409, "ended"},
			{"PUT", "/kv?key=1+%2B1", "v", nil, 204, ""},
			{"GET", "/kv/1%20+1", "", nil, 200, "v"},
			{"DELETE", "/kv/1%20+1", "", nil, 204, ""},
			{"GET", "/kv?prefx=a", "", nil, 400, "no \\\"prefx\\\" here"},
			{"GET", "/watch?key=a", "", nil, 400, "prefix, state, after"},
			{"PUT", "/kv/short?ttl=7d", "v", nil, 204, ""},
			{"PUT", "/kv/short?ttl=1h", "v", nil, 204, ""},
			{"DELETE", "/kv/short", "", nil, 204, ""},
			{"GET", "/kv?limit=0", "", nil, 400, "positive"},
			{"PUT", "/kv/a", "x", []string{"Content-Range", "bytes 0-0/2"}, 400, "as a whole"},
		} {
			for i := range test.headers {
				test.headers[i] = strings.NewReplacer(
					"VERSION", version,
					"CHANGED", strings.TrimSuffix(version, `"`),
					"UNQUOTED", strings.Trim(version, `"`),
				).Replace(test.headers[i])
			}

			answer, got := call(t, test.method, url+test.path, test.body, test.headers...)
			if answer.StatusCode != test.status || !strings.Contains(got, test.want) ||
				test.status == 200 && test.want == "" && got != "" {
				t.Errorf("%s %s: %d, %.200q, want %d, %q",
					test.method, test.path, answer.StatusCode, got, test.status, test.want)
			}

			if v := answer.Header.Get("ETag"); v != "" {
				version = v
			}
		}
	})
}

// Pages of other origins can neither write nor read, unless Options.Origins lists them. Clients
// other than browsers always can.
func TestOriginPolicy(t *testing.T) {
	c := clustertest.New(t, 1, clustertest.InMemory)
	url := serve(t, c.Node(0).DB(), web.Options{Origins: []string{"https://App.example:443/"}}) + "/kv/k"

	for _, test := range []struct {
		name, method string
		headers      []string
		status       int
		readable     bool
	}{
		{name: "a program", method: "PUT", status: 204},
		{
			name:    "another page writes",
			method:  "PUT",
			headers: []string{"Origin", "https://evil.example"},
			status:  403,
		},
		{
			name:    "another page reads",
			method:  "GET",
			headers: []string{"Origin", "https://evil.example"},
			status:  200,
		},
		{
			name:    "a page with a name for 127.0.0.1",
			method:  "GET",
			headers: []string{"Host", "evil.example"},
			status:  403,
		},
		{
			name:     "a page that is named writes",
			method:   "PUT",
			headers:  []string{"Origin", "https://app.example"},
			status:   204,
			readable: true,
		},
		{
			name:     "it reads",
			method:   "GET",
			headers:  []string{"Origin", "https://app.example"},
			status:   200,
			readable: true,
		},
		{
			name:     "its browser asks first",
			method:   "OPTIONS",
			headers:  []string{"Origin", "https://app.example", "Access-Control-Request-Method", "PUT"},
			status:   204,
			readable: true,
		},
		{name: "through a proxy", method: "GET", headers: []string{"Host", "app.Example"}, status: 200},
		{
			name:    "another page's browser asks first",
			method:  "OPTIONS",
			headers: []string{"Origin", "https://evil.example", "Access-Control-Request-Method", "PUT"},
			status:  204,
		},
	} {
		answer, _ := call(t, test.method, url, "",
			append(test.headers, "Access-Control-Request-Headers", "traceparent,x-other")...)
		if asked := answer.Header.Get("Access-Control-Allow-Headers") == "traceparent,x-other"; asked != test.readable {
			t.Errorf("%s: other headers are allowed: %v, want %v", test.name, asked, test.readable)
		}
		exposed := answer.Header.Get("Access-Control-Expose-Headers")
		if test.readable && !strings.Contains(exposed, "Skiff-Expires") {
			t.Errorf("%s: the page can read only the headers %q, and no deadline", test.name, exposed)
		}
		if readable := answer.Header.Get("Access-Control-Allow-Origin") != ""; answer.StatusCode != test.status ||
			readable != test.readable {
			t.Errorf("%s: got status %d, readable: %v; want %d, %v",
				test.name, answer.StatusCode, readable, test.status, test.readable)
		}
	}
}

// A lease's keys are deleted together with the lease.
func TestLease(t *testing.T) {
	c := clustertest.New(t, 1, clustertest.InMemory)
	url := serve(t, c.Node(0).DB(), web.Options{})
	_, granted := call(t, "POST", url+"/lease?ttl=1m", "")
	id, _, _ := strings.Cut(strings.TrimPrefix(granted, `{"lease":`), ",")

	for _, step := range []struct {
		method, path string
		status       int
		want         string
	}{
		{"PUT", "/kv/k?lease=" + id, 204, ""},
		{"POST", "/lease/" + id, 200, `{"lease":` + id + `,"ttl":60,"left":`},
		{"GET", "/lease/" + id, 200, `"ttl":60`},
		{"DELETE", "/lease/" + id, 204, ""},
		{"GET", "/kv/k", 404, ""},
		{"DELETE", "/lease/" + id, 204, ""},
	} {
		if answer, got := call(t, step.method, url+step.path, ""); answer.StatusCode != step.status ||
			!strings.Contains(got, step.want) {
			t.Errorf("%s %s: unexpected response %d %q", step.method, step.path, answer.StatusCode, got)
		}
	}
}

// event is a server-sent event.
type event struct{ name, id, data string }

// events returns the events of a watch.
func events(t *testing.T, url, last string) func() event {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	require.NoError(t, err)
	r.Header.Set("Last-Event-ID", last)
	answer, err := send(t, r)
	require.NoError(t, err)
	t.Cleanup(func() { _ = answer.Body.Close() })

	lines := bufio.NewScanner(answer.Body)
	return func() (e event) {
		for lines.Scan() {
			field, value, _ := strings.Cut(lines.Text(), ": ")
			switch field {
			case "event":
				e.name = value
			case "id":
				e.id = value
			case "data":
				e.data = value
			case "":
				if e != (event{}) {
					return e
				}
			}
		}
		return e
	}
}

// A watch resumes from the id of its last event. If it cannot, it restarts with a snapshot.
func TestWatch(t *testing.T) {
	c := clustertest.New(t, 1, clustertest.InMemory)
	db := c.Node(0).DB()
	url := serve(t, db, web.Options{}) + "/watch?prefix=k"
	clustertest.MustPut(t, db, "k0", "before")

	next := events(t, url, "")
	first := next()
	if first.id == "" || first.data != "" {
		t.Errorf("the first event is %+v, want an id and no data", first)
	}

	clustertest.MustPut(t, db, "other", "")
	clustertest.MustPut(t, db, "k1", "line 1\nline 2")
	one := next()
	if !strings.Contains(one.data, `"changes":[{"key":"k1","value":"line 1\nline 2"}]`) || one.name != "" {
		t.Errorf("a change is %+v, want an unnamed event with k1", one)
	}

	for _, last := range []string{first.id, ""} {
		where := url
		if last == "" {
			where += "&after=" + first.id
		}
		next := events(t, where, last)
		next() // the initial progress notification
		if again := next(); again != one {
			t.Errorf("after %q comes %+v, want %+v", last, again, one)
		}
	}

	with := events(t, url+"&state", "")
	if reset := with(); reset.name != "reset" {
		t.Errorf("got %+v before the initial snapshot, want a reset", reset)
	}
	if copied := with(); !strings.Contains(copied.data, "k0") || !strings.Contains(copied.data, "k1") ||
		copied.id != "" {
		t.Errorf("got initial snapshot %+v, want k0 and k1 without an id", copied)
	}

	clusterID, position, _ := strings.Cut(first.id, ":")
	lost := events(t, url, strings.Repeat("1", len(clusterID))+":"+position)
	if reset, copied := lost(), lost(); reset.name != "reset" || !strings.Contains(copied.data, "k0") {
		t.Errorf("after the cursor of another cluster: got %+v, %+v, want a reset and an initial snapshot",
			reset, copied)
	}
}

// The handler works under a path prefix, and behind middleware that wraps the ResponseWriter. If
// the wrapper hides Flush, a watch reports that.
func TestBehindOtherHandlers(t *testing.T) {
	handler := http.StripPrefix("/api",
		openHandler(clustertest.New(t, 1, clustertest.InMemory).Node(0).DB(), web.Options{}))
	mux := http.NewServeMux()
	mux.Handle("/api/", handler)
	mux.HandleFunc("/hidden/", func(w http.ResponseWriter, r *http.Request) {
		http.StripPrefix("/hidden", handler).ServeHTTP(struct{ http.ResponseWriter }{w}, r)
	})
	mux.HandleFunc("/wrapped/", func(w http.ResponseWriter, r *http.Request) {
		http.StripPrefix("/wrapped", handler).ServeHTTP(wrapped{struct{ http.ResponseWriter }{w}, w}, r)
	})

	server := httptest.NewServer(mux)
	defer server.Close()
	defer server.CloseClientConnections()

	for _, test := range []struct {
		method, path string
		status       int
		want         string
	}{
		{"PUT", "/api/kv/a%2F%2Fb%20c", 204, ""},
		{"GET", "/api/kv?key=a//b+c", 200, "v"},
		{"GET", "/hidden/api/kv", 200, `{"key":"a//b c","value":"v"}` + "\n"},
		{"GET", "/hidden/api/watch", 500, "Unwrap"},
	} {
		if answer, got := call(t, test.method, server.URL+test.path, "v"); answer.StatusCode != test.status ||
			!strings.Contains(got, test.want) {
			t.Errorf("%s %s: unexpected response %d %q", test.method, test.path, answer.StatusCode, got)
		}
	}

	if first := events(t, server.URL+"/wrapped/api/watch", "")(); first.id == "" {
		t.Errorf("the first event is %+v, want an id", first)
	}
}

// wrapped is a ResponseWriter wrapper, as middleware uses.
type wrapped struct {
	http.ResponseWriter
	inner http.ResponseWriter
}

func (w wrapped) Unwrap() http.ResponseWriter { return w.inner }

// secured returns a client of a handler that is served over TLS, on the network of a cluster in a bubble.
func secured(
	t *testing.T, c *clustertest.Cluster, handler http.Handler, http2 bool, timeout time.Duration,
) *http.Client {
	t.Helper()

	server := httptest.NewUnstartedServer(handler)
	_ = server.Listener.Close() // a bubble needs an in-memory listener
	address, err := multiaddr.NewMultiaddr("/ip4/10.0.0.9/tcp/443")
	require.NoError(t, err)
	server.Listener, err = c.Net.Host("server").Listen(t.Context(), address)
	require.NoError(t, err)

	server.EnableHTTP2, server.Config.WriteTimeout = http2, timeout
	server.StartTLS()
	t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
	server.Client().Transport.(*http.Transport).DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return c.Net.Host("page").Dial(ctx, address)
	}
	return server.Client()
}

// The result of a write arrives also if the write took longer than the WriteTimeout of the server.
func TestServerWithWriteTimeout(t *testing.T) {
	t.Parallel()
	for _, version := range []int{1, 2} {
		clustertest.Bubble(t, func(t *testing.T) {
			c := clustertest.New(t, 1, clustertest.InMemory)
			db := c.Node(0).DB()
			const timeout = time.Second
			client := secured(t, c, openHandler(db, web.Options{DB: func(*http.Request) (*skiff.DB, error) {
				time.Sleep(2 * timeout)
				return db, nil
			}}), version == 2, timeout)

			r, err := http.NewRequestWithContext(t.Context(), http.MethodPut,
				"https://example.com/kv/k", strings.NewReader("v"))
			require.NoError(t, err)
			answer, err := client.Do(r)
			require.NoError(t, err)
			_ = answer.Body.Close()

			if answer.StatusCode != http.StatusNoContent || answer.ProtoMajor != version {
				t.Errorf("HTTP/%d: got %s %s, want the same protocol and status 204",
					version, answer.Proto, answer.Status)
			}
		})
	}
}

// Over HTTP/2, a watch can be idle for longer than the write timeout of a response.
func TestIdleWatchOverHTTP2(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		follower := c.Follower()
		db := c.Node(follower).DB()
		client := secured(t, c, openHandler(db, web.Options{
			DB: func(*http.Request) (*skiff.DB, error) { return db, nil },
		}), true, 0)

		c.Isolate(follower) // so there is no event yet
		r, err := http.NewRequestWithContext(clustertest.Context(t), http.MethodGet, "https://example.com/watch", nil)
		require.NoError(t, err)
		answer, err := client.Do(r)
		require.NoError(t, err)
		defer answer.Body.Close()

		time.Sleep(time.Minute)
		c.Net.Heal()

		lines := bufio.NewScanner(answer.Body)
		for lines.Scan() && !strings.HasPrefix(lines.Text(), "id: ") {
		}
		if err := lines.Err(); err != nil || answer.ProtoMajor != 2 {
			t.Errorf("%s: got %v, want HTTP/2 and no error", answer.Proto, err)
		}
	})
}

// A truncated or refused body releases its memory. The largest allowed body fits, however small the
// budget is.
func TestBodies(t *testing.T) {
	const memory = 128 << 10
	handler := openHandler(clustertest.New(t, 1, clustertest.InMemory).Node(0).DB(),
		web.Options{Memory: memory, Timeout: time.Second})

	for _, test := range []struct {
		name   string
		body   func() io.Reader
		status int
	}{
		{"breaks off", func() io.Reader {
			return io.MultiReader(strings.NewReader("1"), iotest.ErrReader(io.ErrUnexpectedEOF))
		}, 400},
		{"too large", func() io.Reader { return strings.NewReader(strings.Repeat("1", memory/4+1)) }, 413},
		{"as large as may be", func() io.Reader { return strings.NewReader(strings.Repeat("1", memory/4)) }, 204},
	} {
		t.Run(test.name, func(t *testing.T) {
			for range 10 { // more than the budget holds
				r := httptest.NewRequestWithContext(t.Context(), "PUT", "http://localhost/kv/a", test.body())
				answer := httptest.NewRecorder()
				handler.ServeHTTP(answer, r)
				if answer.Code != test.status {
					t.Fatalf("%d %s, want %d", answer.Code, answer.Body, test.status)
				}
			}
		})
	}
}

// Clients that have sent part of a small body hold only that much memory, and do not block others.
func TestHalfSentBodies(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		handler := openHandler(clustertest.New(t, 1, clustertest.InMemory).Node(0).DB(), web.Options{})

		put := func(body io.Reader, length int64) int {
			r := httptest.NewRequestWithContext(t.Context(), "PUT", "http://localhost/kv/k", body)
			r.ContentLength = length
			answer := httptest.NewRecorder()
			handler.ServeHTTP(answer, r)
			return answer.Code
		}

		for _, test := range []struct {
			sent   int
			length int64
		}{
			{sent: 10, length: 20},
			{sent: 10, length: 10_000},
			{sent: 10, length: -1},
			{sent: 33_000, length: 33_010},
		} {
			var clients []*io.PipeWriter
			for range 300 {
				body, client := io.Pipe()
				clients = append(clients, client)
				go put(body, test.length)
				go func() { _, _ = client.Write(make([]byte, test.sent)) }()
			}
			synctest.Wait()

			if status := put(strings.NewReader(strings.Repeat("x", 1<<20)), 1<<20); status != 204 {
				t.Errorf("while 300 others have sent %d of %d bytes: got %d, want status 204",
					test.sent, test.length, status)
			}

			for _, client := range clients {
				_ = client.Close()
			}
			synctest.Wait()
		}
	})
}

// A sum with math.MaxInt64 would put the write deadline into the past.
func TestOptionsAtTheirMaximum(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, clustertest.InMemory)
	url := serve(t, c.Node(0).DB(), web.Options{Timeout: math.MaxInt64, Memory: math.MaxInt64, MaxStreams: math.MaxInt})

	value := strings.Repeat("v", 1<<20)
	call(t, http.MethodPut, url+"/kv/k", value)
	if response, body := call(t, http.MethodGet, url+"/kv/k", ""); body != value {
		t.Errorf("got %s with %.100q, want the value", response.Status, body)
	}
}

// openHandler returns a handler that gives anonymous callers the permissions of db.
func openHandler(db *skiff.DB, o web.Options) http.Handler {
	o.Anonymous = db
	return web.Handler(db, o)
}
