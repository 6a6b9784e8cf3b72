// Package web connects Skiff to net/http. It has two uses:
//
//   - [Serve], [Func] and [Probes] run your own HTTP service on an embedded node.
//   - [Handler] is a ready-made HTTP API, for clients in other languages and for browsers.
//
// # Your own service
//
// Serve starts and stops a node and its server in order. Func gives a request a deadline, and turns
// an error into a response. Probes adds /healthz and /readyz. docs/embedding.md has a complete
// program.
//
// # The HTTP API
//
// Handler serves a REST API with conditional writes (ETags), transactions, leases, and watches as
// server-sent events:
//
//	server := &http.Server{Handler: web.Handler(node.DB(), web.Options{}), HTTP2: web.HTTP2Config()}
//
// Do not put it behind a ServeMux, which redirects a request for the key "a//b" to "a/b". The example
// of [Handler] serves other routes beside it.
//
// docs/http.md is the API reference; examples/http has a Python client and a page. The guarantees
// match [skiff.DB]: reads and writes are linearizable on any node, and a write with an unknown
// outcome returns a token with which the client can look up the result. A request without the
// parameter read has the read consistency of the handler's DB.
//
// A request needs an access token or a client certificate, unless [Options.Anonymous] is set.
//
// If-Match accepts an ETag that a proxy has made weak or has extended, as in "5-gzip".
package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/duration"
)

// Options configures a [Handler]. The zero value of each field means the default.
type Options struct {
	// Origins lists the origins of web pages that may use the handler (CORS), such as
	// "https://app.example". The handler's own origin is always allowed. Write a non-ASCII host in
	// Punycode, as in "https://xn--bcher-kva.example".
	//
	// Without TLS, a request's Host must be an IP address, a name without a dot such as localhost,
	// or the host of one of the Origins. This prevents DNS rebinding.
	Origins []string

	// DB returns a handle with the caller's permissions, such as db.As(role). If it returns an
	// error, the response is 403. Requests for which it returns the same handle share reads of a
	// value.
	//
	// By default, a caller has the permissions of its access token ("Authorization: Bearer", see
	// [skiff.Cluster.NewToken]), or else of its certificate's role, or else of Anonymous. An unknown
	// token gets 401. A watch ends once its token is invalid. DB is called only once per request, so
	// a watch with its handle outlives a rotation of the secret.
	DB func(*http.Request) (*skiff.DB, error)

	// Anonymous is the handle for requests with neither a token nor a certificate, such as
	// db.As("public"). If it is nil, they get 401, also on loopback. It is ignored if DB is set.
	Anonymous *skiff.DB

	// Caller names the client of a request for the per-caller quotas of Memory and MaxStreams. Set
	// it behind a reverse proxy, where all clients have one address. Return a name that a client
	// cannot choose, such as its login or a header that the proxy sets. It grants no permissions,
	// and is called concurrently.
	//
	// If Caller is nil or returns "", the caller is the request's access token, or else its
	// certificate's role, or else its IP address. If DB is set, only the address counts. Requests
	// over loopback or a Unix socket with neither a name nor a token have no quota.
	Caller func(*http.Request) string

	// Timeout limits the duration of a request, except for streaming a response and receiving a
	// body. Default 10 s.
	Timeout time.Duration

	// Memory is the budget for all request bodies, in bytes. One body may use a quarter of it.
	// Default 64 MiB. A body that is not admitted within Timeout gets 503. Once admitted, it may
	// pause while others finish, but does not fail for lack of memory; for HTTP/2, see [Handler].
	//
	// The values in all responses have a separate budget of four times Memory, of which one Caller
	// may use a quarter. Responses with the same value share its memory. A node reads one value at
	// a time per 8 MiB of Memory. A response waits for memory, and gets 503 after Timeout.
	Memory int64

	// MaxStreams limits the number of concurrent lists and watches. Default 1,024. On a client
	// ([skiff.Dial]), each role also has at most 256 watches. Further ones get 409.
	//
	// At the limit, MaxStreams/8 extra slots (at least 1, at most 64) remain for lists, and as many
	// for callers without any stream. Further lists get 503. Further watches are closed at once,
	// and an EventSource retries after two seconds.
	//
	// At most MaxStreams/64 watches (at least 1) send an initial snapshot at a time. If another
	// watch needs a snapshot, the oldest snapshot is canceled, provided that it has run for ten
	// minutes. Otherwise the new watch is closed, and an EventSource retries.
	MaxStreams int
}

// Handler returns the HTTP API for a database, on a node or a client. To serve it under a path
// prefix, use [http.StripPrefix], but no ServeMux; see the example. If one of the Origins is invalid,
// every request fails with that error.
//
// A watch runs until its client disconnects, the node stops, or the server closes.
// [http.Server.Shutdown] waits for watches, so use [Serve], or call Close after a grace period. A
// list that fails midway panics with [http.ErrAbortHandler]; middleware must not turn that panic
// into a response.
//
// A TLS server uses HTTP/2 by default: set [http.Server.HTTP2] to [HTTP2Config]. Otherwise clients
// that stop reading hold their requests, and an upload that has to wait for memory gets 503 after a
// second if it stalls other uploads on its connection.
func Handler(db *skiff.DB, o Options) http.Handler {
	o.Timeout = min(cmp.Or(o.Timeout, defaultTimeout), duration.Never)
	o.Memory = min(cmp.Or(o.Memory, 64<<20), math.MaxInt64/4) // responses get four times as much
	o.MaxStreams = cmp.Or(o.MaxStreams, 1024)

	s := &service{
		db:        db,
		options:   o,
		memory:    newBodyMemory(o.Memory),
		responses: newResponseBudget(4 * o.Memory),
		// on a local node, one concurrent read per 8 MiB of o.Memory
		reads:     newReadCoalescer(max(o.Memory/largeValue, 1)),
		streams:   newStreamLimiter(o.MaxStreams),
		snapshots: &snapshotLimiter{limit: max(o.MaxStreams/64, 1)},
	}
	s.origins = newOriginPolicy(o.Origins)
	return s
}

// database returns a handle with the permissions of the request's caller.
func (s *service) database(r *http.Request) (*skiff.DB, error) {
	if s.options.DB == nil {
		return s.defaultDB(r)
	}

	db, err := s.options.DB(r)
	if err == nil && db == nil {
		err = errors.New("the caller is not known")
	}
	if err != nil {
		return nil, &statusError{http.StatusForbidden, err}
	}
	return db, nil
}

// defaultDB is the default for Options.DB. It trusts no address and no header, because behind a
// proxy every request looks local.
func (s *service) defaultDB(r *http.Request) (*skiff.DB, error) {
	if token, ok := bearerToken(r); ok {
		return s.withToken(r.Context(), token)
	}
	if role, ok := roleOf(r); ok {
		return s.db.As(role), nil
	}
	if s.options.Anonymous != nil {
		return s.options.Anonymous, nil
	}
	return nil, &statusError{http.StatusUnauthorized, errors.New(
		"this needs an access token, see 'skiff access token', or a client certificate; " +
			"a Go server can admit other callers with web.Options.Anonymous")}
}

// roleOf returns the role in the certificate of a request's client, if it has one.
func roleOf(r *http.Request) (role string, hasCert bool) {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return "", false
	}
	return r.TLS.VerifiedChains[0][0].Subject.CommonName, true
}

// withToken returns the handle for an access token, which must exist. On a client, each handle keeps
// a connection, so invented tokens must not get one.
func (s *service) withToken(ctx context.Context, token string) (*skiff.DB, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.options.Timeout) // see writeContext
	defer cancel()

	db, err := s.db.AsToken(ctx, token)
	if isInvalidToken(err) {
		return nil, &statusError{http.StatusUnauthorized, err}
	}
	return db, err
}

// isInvalidToken reports whether an error of [skiff.DB.AsToken] is about the caller's token.
func isInvalidToken(err error) bool {
	ownCredentialsRefused := errors.Is(err, skiff.ErrPeerRefused)
	return errors.Is(err, skiff.ErrDenied) && !ownCredentialsRefused
}

// service implements the handler.
type service struct {
	db        *skiff.DB
	options   Options
	origins   *originPolicy
	memory    *bodyMemory      // memory for request bodies
	responses *responseBudget  // memory for the values in responses
	reads     *readCoalescer   // lets requests for the same key share a read
	streams   *streamLimiter   // limits concurrent lists and watches
	snapshots *snapshotLimiter // limits concurrent initial snapshots of watches
	windows   sharedWindows    // counts bodies that share an HTTP/2 flow-control window

	disconnected disconnectedWrites
}

// request is an HTTP request with its parsed URL and its database handle.
type request struct {
	*http.Request
	s         *service
	db        *skiff.DB // has the caller's permissions
	query     url.Values
	pathParam string // the key, lease ID or retry token in the URL

	callerName string // caches the result of caller
}

// action is what one HTTP method does at a path.
type action struct {
	do          func(*request, http.ResponseWriter) error // after an error, it has not written a response
	query       []string                                  // the parameters that it takes
	conditional bool                                      // it obeys If-Match and If-None-Match
}

// ServeHTTP implements [http.Handler].
func (s *service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store, no-transform")
	w.Header().Set("X-Content-Type-Options", "nosniff") // keeps browsers from treating a value as a page or a script

	awaitStart(w, r, s.options.Timeout)
	if err := s.serve(w, r); err != nil {
		writeError(w, err)
	}
}

// serve handles a request. If it returns an error, it has not written a response.
func (s *service) serve(w http.ResponseWriter, r *http.Request) error {
	if err := s.origins.admit(w, r); err != nil {
		return err
	}
	if err := checkServices(r); err != nil {
		return err
	}
	if r.Method == http.MethodOptions {
		w.WriteHeader(http.StatusNoContent)
		return nil
	}

	s.extendWriteDeadline(w, 0) // 0: reading a body extends the deadline again

	// Authentication precedes all else: a write can cancel that of another request, see disconnectedWrites.
	db, err := s.database(r)
	// An EventSource gives up after an error status, so a temporary error must ask it to reconnect.
	if err != nil && r.URL.Path == "/watch" {
		return (&request{Request: r}).askToReconnect(w, err)
	}
	if err != nil {
		return err
	}

	q := &request{Request: r, s: s, db: db}
	actions, err := q.route()
	if err != nil {
		return err
	}

	a, ok := actions[r.Method]
	if !ok {
		w.Header().Set("Allow", strings.Join(slices.Sorted(maps.Keys(actions)), ", "))
		return &statusError{http.StatusMethodNotAllowed, errors.New("use one of " + w.Header().Get("Allow"))}
	}
	if err := cmp.Or(a.checkQuery(q), a.checkPreconditions(q)); err != nil {
		return badRequest(err)
	}
	return a.do(q, w)
}

// extendWriteDeadline sets the write deadline to allow for bodyTime (the time to receive more of
// the body), for Options.Timeout, and for sending the response. The server's WriteTimeout counts
// from the start of the request, so it could drop the result of a slow write.
func (s *service) extendWriteDeadline(w http.ResponseWriter, bodyTime time.Duration) {
	// not all writers support deadlines
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(bodyTime + s.options.Timeout + ioTimeout))
}

// endpoints maps each path to its actions, by HTTP method. KEY, ID and TOKEN stand for the rest of
// the path.
var endpoints = map[string]map[string]action{
	"kv": {
		http.MethodGet:  {do: (*request).list, query: []string{"prefix", "after", "limit", "read"}},
		http.MethodPost: {do: (*request).appendValue, query: []string{"prefix"}},
	},
	"kv/KEY": {
		http.MethodGet:    {do: (*request).get, query: []string{"key", "read"}, conditional: true},
		http.MethodHead:   {do: (*request).get, query: []string{"key", "read"}, conditional: true},
		http.MethodPut:    {do: (*request).put, query: []string{"key", "lease", "ttl"}, conditional: true},
		http.MethodDelete: {do: (*request).remove, query: []string{"key", "lease"}, conditional: true},
	},
	"txn":   {http.MethodPost: {do: (*request).transact, query: []string{"ttl"}}},
	"watch": {http.MethodGet: {do: (*request).watch, query: []string{"prefix", "state", "after", "lastEventId"}}},
	"lease": {http.MethodPost: {do: (*request).grantLease, query: []string{"ttl"}}},
	"lease/ID": {
		http.MethodGet:    {do: (*request).leaseStatus},
		http.MethodPost:   {do: (*request).renewLease},
		http.MethodDelete: {do: (*request).revokeLease},
	},
	"outcome/TOKEN": {http.MethodGet: {do: (*request).outcome}},
}

// checkQuery refuses a parameter that the action would ignore. A typo such as "?prefx=a" would select
// all keys.
func (a action) checkQuery(q *request) error {
	for parameter, values := range q.query {
		switch {
		case len(values) > 1:
			return fmt.Errorf("%.100q is given twice", parameter)
		case len(a.query) == 0:
			return fmt.Errorf("there is no %.100q here: this path takes no parameters", parameter)
		case !slices.Contains(a.query, parameter):
			return fmt.Errorf("there is no %.100q here; %s takes only: %s",
				parameter, q.Method, strings.Join(a.query, ", "))
		}
	}
	return nil
}

// checkPreconditions refuses a precondition that the action would ignore.
func (a action) checkPreconditions(q *request) error {
	has := func(header string) bool { return len(q.Header.Values(header)) > 0 }
	switch {
	case has("If-Unmodified-Since"):
		return errors.New("If-Unmodified-Since is not supported, since keys have no modification time: use If-Match")
	case !a.conditional && (has("If-Match") || has("If-None-Match")):
		return errors.New(`If-Match and If-None-Match name no key here: use /kv/KEY, or an "if" line in POST /txn`)
	}
	return nil
}

// route parses the URL, and returns the actions for its path. It does not use a ServeMux, which
// would redirect a request for the key "a//b" to another key.
func (q *request) route() (_ map[string]action, err error) {
	if q.query, err = url.ParseQuery(q.URL.RawQuery); err != nil {
		return nil, badRequest(err)
	}
	name, rest, hasSubpath := strings.Cut(strings.TrimPrefix(q.URL.EscapedPath(), "/"), "/")
	if q.pathParam, err = url.PathUnescape(rest); err != nil {
		return nil, badRequest(err)
	}

	// A key is named either in the path, as /kv/KEY, or in the query, as /kv?key=KEY.
	switch byQuery := q.query.Has("key"); {
	case name != "kv" || !hasSubpath && !byQuery: // not a request for one key
	case byQuery == (rest != ""): // both ways, or neither
		return nil, badRequest(errors.New("name one key: /kv/KEY or /kv?key=KEY"))
	case byQuery:
		q.pathParam = q.query.Get("key")
		hasSubpath = true
	}

	// Turn the path into its name in endpoints, such as "kv/KEY".
	if hasSubpath {
		placeholders := map[string]string{"kv": "/KEY", "lease": "/ID", "outcome": "/TOKEN"}
		name += cmp.Or(placeholders[name], "/")
	}
	actions, ok := endpoints[name]
	if !ok {
		return nil, &statusError{http.StatusNotFound,
			fmt.Errorf("%w; the endpoints are /%s", errUnknownPath,
				strings.Join(slices.Sorted(maps.Keys(endpoints)), ", /"))}
	}
	return actions, nil
}

// readContext returns the context for a read. It expires after Options.Timeout, and is canceled
// with the request.
func (q *request) readContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(q.Context(), q.s.options.Timeout)
}

// writeContext returns the context for a write or a lease request. It expires after
// Options.Timeout, and ignores the cancellation of the request: a client may half-close the
// connection after sending, which cancels the request's context.
func (q *request) writeContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(q.Context()), q.s.options.Timeout)
}

// reserve waits up to Options.Timeout for size bytes of the response budget.
func (q *request) reserve(size int) (*reservation, error) {
	ctx, cancel := q.readContext()
	defer cancel()
	return q.s.responses.reserve(ctx, q.caller(), size)
}
