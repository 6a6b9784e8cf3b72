package web

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/table"
)

// statusError is an error with an HTTP status code.
type statusError struct {
	status int
	error
}

func (e *statusError) Unwrap() error { return e.error }

func badRequest(err error) error { return &statusError{http.StatusBadRequest, err} }

// errorResponse is the JSON body of an error response.
type errorResponse struct {
	Error string      `json:"error"`
	Kind  string      `json:"kind"`
	Token skiff.Token `json:"token,omitempty"` // identifies a write with an unknown outcome
}

// Status returns the HTTP status for an error of a [skiff.DB], a table or a lock, in your own
// handlers. Later versions may give an error a more specific status.
//
//   - 504: the write may have been applied; see [skiff.ErrUnknownOutcome].
//   - 503, or 507 if the disks are full: the call can succeed later, or on another node. That
//     includes an Update that ran out of time, although its error matches [skiff.ErrConflict].
//   - 4xx: the same call would fail again, unless the data changes. A missing key is 404. A
//     conflict or a taken lock is 409.
//   - 500: a stored row does not decode, or the error is unknown, such as one of your own.
//
// A context's error has 503, unless it comes from an [http.Client]. If your call to another system
// times out and may have been applied, format its error with %v, so that it has 500.
//
// With 4xx, 503 and 507, the write that failed was not applied. The status says nothing about the
// request's earlier writes. Those include the earlier batches of DeleteRange, PutAll and package
// bulk. The status of nil is 200.
func Status(err error) int {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}

	interrupted := is(context.DeadlineExceeded, context.Canceled)

	// The order matters, because an error also matches its cause.
	switch {
	case err == nil:
		return http.StatusOK
	case is(skiff.ErrUnknownOutcome, skiff.ErrNotEverywhere, skiff.ErrSessionExpired):
		return http.StatusGatewayTimeout
	case errors.As(err, new(*table.DecodeError)):
		return http.StatusInternalServerError
	case interrupted && errors.As(err, new(*url.Error)) && !errors.As(err, new(*skiff.Error)):
		return http.StatusInternalServerError // the other server may have applied the request
	case is(skiff.ErrNoSpace):
		return http.StatusInsufficientStorage
	case interrupted, is(skiff.ErrViewLost, skiff.ErrTooManyLeases, skiff.ErrUnsupported):
		return http.StatusServiceUnavailable // these can match ErrRejected, but a later attempt can succeed
	case is(skiff.ErrNotFound):
		return http.StatusNotFound
	case is(skiff.ErrDenied):
		return http.StatusForbidden
	case is(skiff.ErrCompacted):
		return http.StatusGone
	case is(skiff.ErrTooLarge), errors.As(err, new(*http.MaxBytesError)):
		return http.StatusRequestEntityTooLarge
	case is(skiff.ErrCursor, session.ErrMalformedToken, session.ErrForeignToken),
		errors.As(err, new(*skiff.OptionError)):
		return http.StatusBadRequest
	case is(skiff.ErrRejected, lock.ErrTaken):
		return http.StatusConflict
	case is(skiff.ErrNotApplied, skiff.ErrNoLeader, skiff.ErrNotRunning), errors.As(err, new(*skiff.Error)):
		return http.StatusServiceUnavailable // no quorum, or a replica that is stopped or damaged
	}
	return http.StatusInternalServerError
}

// statusOf returns the status of an error in Handler's protocol. It differs from Status, because
// there each conflict is a failed precondition, and each error is Skiff's. 503 and 507 guarantee
// that nothing was written.
func statusOf(err error) int {
	var withStatus *statusError
	var invalid *skiff.OptionError
	switch {
	case errors.As(err, &withStatus):
		return withStatus.status
	case errors.As(err, &invalid):
		return http.StatusBadRequest
	case errors.Is(err, skiff.ErrSessionExpired):
		return http.StatusGone
	case errors.Is(err, skiff.ErrUnknownOutcome), errors.Is(err, skiff.ErrNotEverywhere):
		return http.StatusGatewayTimeout
	case errors.Is(err, skiff.ErrNoSpace):
		return http.StatusInsufficientStorage
	case errors.Is(err, skiff.ErrConflict):
		return http.StatusPreconditionFailed
	case errors.Is(err, skiff.ErrDenied):
		return http.StatusForbidden
	case errors.Is(err, skiff.ErrTooLarge):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, skiff.ErrRejected):
		return http.StatusConflict
	}
	return http.StatusServiceUnavailable
}

// errUnknownPath has the same status as a missing key, but another kind.
var errUnknownPath = errors.New("unknown path")

// kindByStatus names the kinds of errors, as docs/http.md lists them. Where the command has the same
// kind of error, it has the same name.
var kindByStatus = map[int]string{
	http.StatusBadRequest:            "bad_request",
	http.StatusUnauthorized:          "unauthenticated",
	http.StatusForbidden:             "denied",
	http.StatusNotFound:              "not_found",
	http.StatusMethodNotAllowed:      "wrong_method",
	http.StatusRequestTimeout:        "slow_body",
	http.StatusConflict:              "rejected",
	http.StatusGone:                  "outcome_expired",
	http.StatusPreconditionFailed:    "conflict",
	http.StatusRequestEntityTooLarge: "too_large",
	http.StatusUnsupportedMediaType:  "wrong_encoding",
	http.StatusServiceUnavailable:    "unavailable",
	http.StatusGatewayTimeout:        "unknown_outcome",
	http.StatusInsufficientStorage:   "no_space",
}

func kindOf(status int, err error) string {
	switch {
	case errors.Is(err, errUnknownPath):
		return "unknown_path"
	case errors.Is(err, skiff.ErrNotEverywhere):
		return "not_everywhere"
	}
	return cmp.Or(kindByStatus[status], "error")
}

// writeError sends an error response of Handler.
func writeError(w http.ResponseWriter, err error) {
	status := statusOf(err)
	response := errorResponse{Error: err.Error(), Kind: kindOf(status, err), Token: tokenOf(err)}
	if response.Token != "" && status == http.StatusGatewayTimeout {
		response.Error = "the write may have been applied; check with GET /outcome/TOKEN: " + response.Error
	}
	writeErrorResponse(w, status, response)
}

// tokenOf returns the token of a write with an unknown outcome, or "".
func tokenOf(err error) skiff.Token {
	if e, ok := errors.AsType[*skiff.Error](err); ok {
		return e.Token
	}
	return ""
}

func writeErrorResponse(w http.ResponseWriter, status int, response errorResponse) {
	switch status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", "Bearer")
	case http.StatusUnsupportedMediaType:
		w.Header().Set("Accept-Encoding", "gzip")
	case http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	}
	writeJSON(w, status, response)
}

// writeJSON sends a response with a JSON body.
func writeJSON(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	_ = e.Encode(value) // the client may have disconnected
}
