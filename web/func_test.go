package web_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"mime/multipart"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/web"
)

// The client gets the kind and the token. The log gets the text, except for a missing key.
func TestFuncHidesErrorTexts(t *testing.T) {
	for _, test := range []struct {
		err    error
		body   string
		logged bool
	}{
		{
			err:    errors.New("unknown"),
			body:   `{"error":"Internal Server Error","kind":"error"}`,
			logged: true,
		},
		{
			err:    context.DeadlineExceeded,
			body:   `{"error":"Service Unavailable","kind":"unavailable"}`,
			logged: true,
		},
		{
			err:    &skiff.Error{Kind: skiff.ErrUnknownOutcome, Token: "t1"},
			body:   `{"error":"Gateway Timeout","kind":"unknown_outcome","token":"t1"}`,
			logged: true,
		},
		{
			err:    &skiff.Error{Kind: skiff.ErrUnknownOutcome, Err: skiff.ErrSessionExpired},
			body:   `{"error":"Gateway Timeout","kind":"outcome_expired"}`,
			logged: true,
		},
		{err: skiff.ErrConflict, body: `{"error":"Conflict","kind":"conflict"}`, logged: true},
		{err: skiff.ErrCompacted, body: `{"error":"Gone","kind":"compacted"}`, logged: true},
		{err: skiff.ErrNotFound, body: `{"error":"Not Found","kind":"not_found"}`},
	} {
		var logged strings.Builder
		ctx := context.WithValue(t.Context(), http.ServerContextKey, &http.Server{ErrorLog: log.New(&logged, "", 0)})
		fail := func(http.ResponseWriter, *http.Request) error { return fmt.Errorf("secret: %w", test.err) }

		w := httptest.NewRecorder()
		web.Func(time.Second, fail).ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "/", nil))

		if body := strings.TrimSpace(w.Body.String()); body != test.body {
			t.Errorf("%v: the body is %s, want %s", test.err, body, test.body)
		}
		if strings.Contains(logged.String(), "secret") != test.logged {
			t.Errorf("%v: the log is %q; want the error in it: %t", test.err, &logged, test.logged)
		}
	}
}

// An error after the response has begun must not look like a complete response.
func TestFuncAbortsBegunResponse(t *testing.T) {
	for name, begin := range map[string]func(http.ResponseWriter){
		"Write":       func(w http.ResponseWriter) { fmt.Fprintln(w, "row 1") },
		"WriteHeader": func(w http.ResponseWriter) { w.WriteHeader(http.StatusCreated) },
		"Flush":       func(w http.ResponseWriter) { w.(http.Flusher).Flush() },
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewTestServer(t, web.Func(time.Minute, func(w http.ResponseWriter, _ *http.Request) error {
				begin(w)
				return skiff.ErrViewLost
			}))

			response, err := server.Client().Get(server.URL)
			if err == nil {
				_, err = io.ReadAll(response.Body)
				require.NoError(t, response.Body.Close())
			}
			if err == nil {
				t.Errorf("the client got a complete response with the status %d", response.StatusCode)
			}
		})
	}
}

// HTTP/1.0 has no chunks, so only a reset tells the client that a response is incomplete.
func TestFuncResetsHTTP10Connection(t *testing.T) {
	server := httptest.NewServer(web.Func(time.Minute, func(w http.ResponseWriter, _ *http.Request) error {
		fmt.Fprint(w, strings.Repeat("row\n", 2000)) // more than net/http buffers
		return skiff.ErrViewLost
	}))
	defer server.Close()

	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	require.NoError(t, err)
	defer conn.Close()

	fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
	if response, err := io.ReadAll(conn); err == nil {
		t.Errorf("the client got a complete response: %.20q", response)
	}
}

// Where no reset arrives, a header alone would pass for a complete, empty response.
func TestFuncSendsNoHeaderOfAFailedHTTP10Response(t *testing.T) {
	server := httptest.NewServer(web.Func(time.Minute, func(w http.ResponseWriter, _ *http.Request) error {
		fmt.Fprintln(w, "row") // stays in the buffer of net/http
		return skiff.ErrViewLost
	}))
	defer server.Close()

	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	require.NoError(t, err)
	defer conn.Close()

	fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
	if response, _ := io.ReadAll(conn); len(response) > 0 {
		t.Errorf("the client got %q, want nothing", response)
	}
}

func TestFuncOffersNoHijackerOverHTTP2(t *testing.T) {
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	r.ProtoMajor, r.ProtoMinor = 2, 0
	web.Func(time.Minute, func(w http.ResponseWriter, _ *http.Request) error {
		if _, ok := w.(http.Hijacker); ok {
			t.Error("the writer is an http.Hijacker")
		}
		return nil
	}).ServeHTTP(httptest.NewRecorder(), r)
}

// After an upgrade, an error must not write a second response.
func TestFuncAllowsHijack(t *testing.T) {
	handler := web.Func(time.Minute, func(w http.ResponseWriter, _ *http.Request) error {
		hijacker, ok := w.(http.Hijacker)
		if !ok {
			return errors.ErrUnsupported
		}
		conn, _, err := hijacker.Hijack()
		if err != nil {
			return err
		}
		return errors.Join(conn.Close(), skiff.ErrViewLost)
	})

	panicked := make(chan any, 1)
	server := httptest.NewTestServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() { panicked <- recover() }()
		handler.ServeHTTP(w, r)
	}))

	if response, err := server.Client().Get(server.URL); err == nil {
		require.NoError(t, response.Body.Close())
	}
	if got := <-panicked; got != any(http.ErrAbortHandler) {
		t.Errorf("the handler's panic is %v, want http.ErrAbortHandler", got)
	}
}

func TestFuncRemovesUploads(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)

	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	file, err := form.CreateFormFile("photo", "photo.png")
	require.NoError(t, err)
	fmt.Fprint(file, "more than one byte")
	require.NoError(t, form.Close())

	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", &body)
	r.Header.Set("Content-Type", form.FormDataContentType())
	parse := func(_ http.ResponseWriter, r *http.Request) error { return r.ParseMultipartForm(1) }
	web.Func(time.Minute, parse).ServeHTTP(w, r)

	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	if w.Code != 200 || len(left) > 0 {
		t.Errorf("got the status %d and the temporary files %v; want 200 and none", w.Code, left)
	}
}

func TestFuncHasDefaultTimeout(t *testing.T) {
	w := httptest.NewRecorder()
	handler := web.Func(0, func(_ http.ResponseWriter, r *http.Request) error { return r.Context().Err() })
	handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	if w.Code != 200 {
		t.Errorf("got %d %s, want 200", w.Code, w.Body)
	}
}

// failingHandler is a handler of Func that fails as each request asks, and keeps its server's log.
type failingHandler struct {
	handler http.Handler
	err     error // of the current request
	logged  strings.Builder
}

func newFailingHandler() *failingHandler {
	h := &failingHandler{}
	h.handler = web.Func(time.Second, func(http.ResponseWriter, *http.Request) error { return h.err })
	return h
}

// request sends a request that fails with err, and returns the lines that it has logged.
func (h *failingHandler) request(t *testing.T, path string, err error) []string {
	h.err = err
	h.logged.Reset()
	ctx := context.WithValue(t.Context(), http.ServerContextKey, &http.Server{ErrorLog: log.New(&h.logged, "", 0)})

	h.handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", path, nil))
	return slices.Collect(strings.Lines(h.logged.String()))
}

func TestFuncBoundsLogRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFailingHandler()
		outage := func() (lines []string) {
			for i := range 1000 {
				lines = append(lines, h.request(t, fmt.Sprint("/", i), skiff.ErrNoLeader)...)
			}
			return lines
		}

		first := fmt.Sprintf("GET \"/0\": %q\n", skiff.ErrNoLeader)
		summary := fmt.Sprintf("omitted errors of kind unavailable: 999; the last: GET \"/999\": %q\n",
			skiff.ErrNoLeader)

		if got, want := outage(), []string{first}; !slices.Equal(got, want) {
			t.Errorf("the first interval logged %q, want %q", got, want)
		}

		time.Sleep(10 * time.Second)
		if got, want := outage(), []string{summary, first}; !slices.Equal(got, want) {
			t.Errorf("the second interval logged %q, want %q", got, want)
		}

		time.Sleep(10 * time.Second)
		if got, want := h.request(t, "/", nil), []string{summary}; !slices.Equal(got, want) {
			t.Errorf("the first success logged %q, want %q", got, want)
		}
		if got := h.request(t, "/", nil); len(got) > 0 {
			t.Errorf("the second success logged %q", got)
		}
	})
}

// One kind of error does not hide another, even if both have the status 503.
func TestFuncLogsEachKind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFailingHandler()
		for _, err := range []error{
			context.Canceled,
			skiff.ErrNoLeader,
			&skiff.Error{Kind: skiff.ErrCorrupt},
			skiff.ErrUnknownOutcome,
			errors.New("the program's own"),
		} {
			if lines := h.request(t, "/", err); len(lines) != 1 {
				t.Errorf("%v: logged %q, want one line", err, lines)
			}
		}
	})
}

// A client chooses the path, and the keys in an error.
func TestFuncLogsOneShortLine(t *testing.T) {
	long := strings.Repeat("x", 1<<20)
	lines := newFailingHandler().request(t, "/a%0Ab"+long, errors.New("a\nb"+long))
	if len(lines) != 1 || len(lines[0]) > 4096 {
		t.Errorf("logged %d lines, want one of at most 4 KiB: %.200q", len(lines), lines)
	}
}

// The headers for the function's own body must not describe the error response.
func TestFuncResetsBodyHeaders(t *testing.T) {
	handler := web.Func(time.Second, func(w http.ResponseWriter, _ *http.Request) error {
		w.Header().Set("Content-Length", "1")
		w.Header().Set("Content-Encoding", "gzip")
		w.Header().Set("Cache-Control", "max-age=3600")
		w.Header().Set("ETag", `"5"`)
		return skiff.ErrNotFound
	})

	w := httptest.NewRecorder()
	handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))

	want := http.Header{"Content-Type": {"application/json"}, "Cache-Control": {"no-store"}}
	if !maps.EqualFunc(w.Header(), want, slices.Equal) {
		t.Errorf("the headers are %v, want %v", w.Header(), want)
	}
}
