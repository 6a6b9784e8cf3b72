package faults

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/web"
)

// HTTP is a workload whose clients use only the HTTP API of package web. Their reads and writes
// must be linearizable. Each watcher resumes on any node with the ID of its last event, and must
// receive each change exactly once, in order.
var HTTP = Workload{"http", func(s *scope) work {
	return &overHTTP{registers: &registers{scope: s, versions: map[string]uint64{}}}
}}

type overHTTP struct {
	*registers
	watchers []*eventReader // each is used only by its client, until the clients stop
}

func (h *overHTTP) client(c *client) (step func()) {
	cl := &httpClient{&registerClient{client: c, r: h.registers, as: c.id, seen: map[int]versioned{}}}
	w := &eventReader{httpClient: cl, seen: map[string]bool{}, page: map[string]string{}}
	h.watchers = append(h.watchers, w)

	return func() {
		ctx, cancel := c.opContext()
		defer cancel()
		if c.rnd.IntN(8) == 0 {
			_ = w.follow(ctx, c.anyDB(), 0) // follow records the result
			return
		}
		cl.step(ctx)
	}
}

// httpClient runs the operations of the Registers workload over HTTP.
type httpClient struct{ *registerClient }

// request serves one HTTP request from db, and returns the response's status, body and version
// (ETag).
func (cl *httpClient) request(
	ctx context.Context, db *skiff.DB, method, path, body, condition string,
) (status int, content string, version uint64) {
	r := httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, strings.NewReader(body))
	switch condition {
	case "":
	case "*":
		r.Header.Set("If-None-Match", condition)
	default:
		r.Header.Set("If-Match", condition)
	}

	w := httptest.NewRecorder()
	web.Handler(db, web.Options{Anonymous: db}).ServeHTTP(w, r)
	version, _ = strconv.ParseUint(strings.Trim(w.Header().Get("ETag"), `"`), 10, 64)
	return w.Code, w.Body.String(), version
}

func (cl *httpClient) step(ctx context.Context) {
	key := cl.r.draw(cl.client)
	path := "/kv?key=" + url.QueryEscape(string(cl.r.register(key)))
	switch p := cl.rnd.IntN(100); {
	case p < 45:
		cl.read(ctx, key, path)
	case p < 55:
		cl.transact(ctx, key)
	case p < 70:
		value := cl.next()
		cl.write(registerInput{key: key, value: value}, func() error {
			return cl.send(ctx, http.MethodPut, path, value, "")
		})
	case p < 80:
		cl.write(registerInput{key: key}, func() error { return cl.send(ctx, http.MethodDelete, path, "", "") })
	default:
		seen, value, condition := cl.seen[key], cl.next(), "*"
		if seen.version != 0 {
			condition = strconv.Quote(strconv.FormatUint(seen.version, 10))
		}
		delete(cl.seen, key) // the same condition would not hold again
		cl.write(registerInput{action: swapRegister, key: key, expect: seen.value, value: value}, func() error {
			return cl.send(ctx, http.MethodPut, path, value, condition)
		})
	}
}

func (cl *httpClient) read(ctx context.Context, key int, path string) {
	call := cl.r.now()
	status, value, version := cl.request(ctx, cl.db(), http.MethodGet, path, "", "")
	switch status {
	case http.StatusOK:
		cl.r.recordRead(cl.as, key, call, value, nil)
	case http.StatusNotFound:
		value = ""
		cl.r.recordRead(cl.as, key, call, "", leveldb.ErrNotFound)
	default:
		time.Sleep(retryPause)
		cl.r.recordRead(cl.as, key, call, "", fmt.Errorf("%w: status %d, %s", skiff.ErrNoLeader, status, value))
		return
	}
	cl.seen[key] = versioned{value, version}
	cl.r.checkVersion(value, version)
}

// transact swaps a key and puts its neighbor, with POST /txn. Both values must get one version.
func (cl *httpClient) transact(ctx context.Context, key int) {
	swap := registerInput{action: swapRegister, key: key, expect: cl.seen[key].value, value: cl.next()}
	put := registerInput{key: key ^ 1, value: cl.next()} // also in use, since registersInUse is even
	body := strings.Join([]string{cl.conditionLine(key), cl.putLine(swap), cl.putLine(put)}, "\n")
	delete(cl.seen, key) // the same condition would not hold again

	call := cl.r.now()
	version, err := cl.commit(ctx, http.MethodPost, "/txn", body, "")
	o := cl.r.wrote(err)
	for _, in := range []registerInput{swap, put} {
		cl.recordWrite(in, call, o, err)
		if o == applied {
			cl.r.checkVersion(in.value, version)
		}
	}
}

// conditionLine returns the condition that a key is unchanged since the client last observed it.
func (cl *httpClient) conditionLine(key int) string {
	seen, name := cl.seen[key], cl.r.register(key)
	switch {
	case seen.version == 0:
		return fmt.Sprintf(`{"if": "absent", "key": %q}`, name)
	case cl.rnd.IntN(2) == 0:
		return fmt.Sprintf(`{"if": "value", "key": %q, "value": %q}`, name, seen.value)
	}
	return fmt.Sprintf(`{"if": "version", "key": %q, "version": %d}`, name, seen.version)
}

func (cl *httpClient) putLine(in registerInput) string {
	return fmt.Sprintf(`{"op": "put", "key": %q, "value": %q}`, cl.r.register(in.key), in.value)
}

// send puts or deletes one key, and checks the version of the value.
func (cl *httpClient) send(ctx context.Context, method, path, value, condition string) error {
	version, err := cl.commit(ctx, method, path, value, condition)
	if err == nil && value != "" {
		cl.r.checkVersion(value, version)
	}
	return err
}

// commit sends a write, and returns its version. If the outcome is unknown, it tries to resolve it
// through /outcome.
func (cl *httpClient) commit(ctx context.Context, method, path, content, condition string) (uint64, error) {
	status, body, version := cl.request(ctx, cl.db(), method, path, content, condition)
	if status == http.StatusOK { // only from /txn
		var result struct{ Version uint64 }
		err := json.Unmarshal([]byte(body), &result)
		return result.Version, err
	}
	if status == http.StatusGatewayTimeout {
		var unknown struct{ Token string }
		_ = json.Unmarshal([]byte(body), &unknown) // without a token, the next request fails
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		result, text, _ := cl.request(ctx, cl.anyDB(), http.MethodGet, "/outcome/"+unknown.Token, "", "")

		var known struct {
			Applied bool
			Version uint64
			Reason  string
		}
		if result == http.StatusOK && json.Unmarshal([]byte(text), &known) == nil {
			status, body, version = http.StatusServiceUnavailable, known.Reason, known.Version
			if known.Applied {
				status = http.StatusNoContent
			} else if strings.Contains(known.Reason, skiff.ErrConflict.Error()) {
				status = http.StatusPreconditionFailed
			}
		}
	}

	if status == http.StatusNoContent {
		return version, nil
	}
	return 0, cl.failure(status, body)
}

// failure maps an HTTP status to the error that a Go client would have received.
func (cl *httpClient) failure(status int, body string) error {
	switch status {
	case http.StatusPreconditionFailed:
		return skiff.ErrConflict
	case http.StatusServiceUnavailable:
		time.Sleep(retryPause)
		return fmt.Errorf("%w: %w", skiff.ErrNoLeader, skiff.ErrNotApplied)
	case http.StatusInsufficientStorage:
		return fmt.Errorf("%w: %w", skiff.ErrNoSpace, skiff.ErrNotApplied)
	case http.StatusGatewayTimeout, http.StatusGone:
		return skiff.ErrUnknownOutcome
	}
	return fmt.Errorf("status %d: %s", status, body)
}

// eventReader reads server-sent events.
type eventReader struct {
	*httpClient
	last  string          // ID of the last event
	since uint64          // the reader has seen every change in (since, at]
	at    uint64          // version up to which the reader is in sync
	seen  map[string]bool // values received so far

	page map[string]string // values by key, as in a web page written per docs/http.md
}

// follow reads events until the reader is in sync up to version until. If until is 0, it reads for
// a short time.
func (w *eventReader) follow(ctx context.Context, db *skiff.DB, until uint64) error {
	ctx, cancel := context.WithCancel(ctx)
	if until == 0 {
		ctx, cancel = context.WithTimeout(ctx, time.Second) // if idle, the next event can take 10 s
	}

	in, out := io.Pipe()
	r := httptest.NewRequestWithContext(ctx, http.MethodGet,
		"http://localhost/watch?state&prefix="+url.QueryEscape(string(w.r.key(""))), nil)
	r.Header.Set("Last-Event-ID", w.last)
	answer := &streamWriter{header: http.Header{}, status: http.StatusOK, body: out}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer out.Close()                //nolint:errcheck // it has no error
		defer func() { _ = recover() }() // the handler aborts a connection with a panic
		web.Handler(db, web.Options{Anonymous: db}).ServeHTTP(answer, r)
	}()
	defer func() { cancel(); _ = in.Close(); <-ended }()

	events := 0
	for e := range eventsIn(in) {
		if answer.status != http.StatusOK {
			break
		}
		w.served()
		w.see(e)
		if events++; until == 0 && events > 20 || until > 0 && w.at >= until {
			return nil
		}
	}

	if ctx.Err() == nil {
		w.r.answered(skiff.ErrUnreachable)
	}
	return skiff.ErrUnreachable
}

// sentEvent is a server-sent event.
type sentEvent struct {
	id, name string
	data     struct {
		Version uint64
		Copy    bool
		Changes []struct {
			Key, Value string
			Deleted    bool
		}
	}
}

func eventsIn(in io.Reader) func(yield func(sentEvent) bool) {
	return func(yield func(sentEvent) bool) {
		var e sentEvent
		lines := bufio.NewScanner(in)
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			field, value, _ := strings.Cut(lines.Text(), ": ")
			switch field {
			case "id":
				e.id = value
			case "event":
				e.name = value
			case "data":
				_ = json.Unmarshal([]byte(value), &e.data) // a missing version is detected later
			case "":
				if !yield(e) {
					return
				}
				e = sentEvent{}
			}
		}
	}
}

func (w *eventReader) see(e sentEvent) {
	if e.name == "reset" { // changes were skipped
		clear(w.page)
		clear(w.seen)
		w.since, w.at, w.last = 0, 0, e.id
		return
	}

	for _, c := range e.data.Changes {
		if c.Deleted {
			delete(w.page, c.Key)
		} else {
			w.page[c.Key] = c.Value
		}
	}

	if e.data.Copy {
		w.since, w.at = e.data.Version, e.data.Version
		return
	}

	if len(e.data.Changes) > 0 && e.data.Version <= w.at {
		w.r.failf("version %d comes after version %d", e.data.Version, w.at)
	}
	if e.id != "" {
		w.last = e.id
		_, rest, _ := strings.Cut(e.id, ":")
		version, _, _ := strings.Cut(rest, ":")
		w.at = max(w.at, uint64(atoi(version)))
		if w.since == 0 {
			w.since = w.at
		}
	}

	for _, c := range e.data.Changes {
		if c.Value != "" && w.seen[c.Value] {
			w.r.failf("version %d: %s comes again", e.data.Version, c.Value)
		}
		w.seen[c.Value] = true
	}
}

// check lets all watchers catch up, and checks that they have seen each value.
func (h *overHTTP) check(ctx context.Context) {
	h.t.Helper()
	h.registers.check(ctx)

	stats, err := h.nodes.Client().NodeStats(ctx)
	if err != nil {
		h.failf("statistics: %v", err)
		return
	}
	state := map[string]string{}
	it := h.nodes.Client().WithContext(ctx).NewIterator(util.BytesPrefix(h.key("")), nil)
	defer it.Release()
	for it.Next() {
		state[string(it.Key())] = string(it.Value())
	}
	if err := it.Error(); err != nil {
		h.failf("keys: %v", err)
		return
	}

	// The watchers catch up concurrently, because each may wait 10 s for a progress notification.
	var catchingUp sync.WaitGroup
	for _, w := range h.watchers {
		catchingUp.Go(func() {
			for ctx.Err() == nil && w.at < stats.AppliedIndex {
				if w.follow(ctx, w.anyDB(), stats.AppliedIndex) != nil {
					time.Sleep(retryPause)
				}
			}
		})
	}
	catchingUp.Wait()

	for i, w := range h.watchers {
		if w.at < stats.AppliedIndex {
			h.failf("watcher %d is at version %d, and the cluster at %d", i, w.at, stats.AppliedIndex)
			continue
		}

		if !maps.Equal(w.page, state) {
			h.failf("watcher %d shows %d keys, and there are %d", i, len(w.page), len(state))
		}
		for value, version := range h.versions {
			if version > w.since && version <= w.at && !w.seen[value] {
				h.failf("watcher %d has everything from version %d to %d, but not %s of version %d",
					i, w.since, w.at, value, version)
			}
		}
	}
}

// streamWriter is an http.ResponseWriter whose body is read while it is written.
type streamWriter struct {
	header http.Header
	status int
	body   io.Writer
}

func (s *streamWriter) Header() http.Header         { return s.header }
func (s *streamWriter) WriteHeader(status int)      { s.status = status }
func (s *streamWriter) Write(b []byte) (int, error) { return s.body.Write(b) }
func (s *streamWriter) Flush()                      {}
