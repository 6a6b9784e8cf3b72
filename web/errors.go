package web

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/skiffdb/skiff"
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

// statusOf returns the HTTP status code for an error. 503 and 507 guarantee that nothing was
// written.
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

func kindOf(err error) string {
	switch {
	case errors.Is(err, errUnknownPath):
		return "unknown_path"
	case errors.Is(err, skiff.ErrNotEverywhere):
		return "not_everywhere"
	}
	return cmp.Or(kindByStatus[statusOf(err)], "error")
}

// writeError sends an error response.
func writeError(w http.ResponseWriter, err error) {
	response := errorResponse{Error: err.Error(), Kind: kindOf(err)}
	status := statusOf(err)
	if e, ok := errors.AsType[*skiff.Error](err); ok {
		response.Token = e.Token
	}
	switch {
	case status == http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", "Bearer")
	case status == http.StatusUnsupportedMediaType:
		w.Header().Set("Accept-Encoding", "gzip")
	case status == http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	case status == http.StatusGatewayTimeout && response.Token != "":
		response.Error = "the write may have been applied; check with GET /outcome/TOKEN: " + response.Error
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
