package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

// statusOf maps an error to an HTTP status. Only after 504 may a write have been applied.
func statusOf(err error) int {
	_, bodyTooLarge := errors.AsType[*http.MaxBytesError](err)
	_, undecodable := errors.AsType[*table.DecodeError](err)
	switch {
	// This case comes first, because the error also matches its cause, such as ErrNoLeader.
	case errors.Is(err, skiff.ErrUnknownOutcome), errors.Is(err, skiff.ErrNotEverywhere):
		return http.StatusGatewayTimeout
	case undecodable:
		return http.StatusInternalServerError
	case errors.Is(err, skiff.ErrNotFound):
		return http.StatusNotFound
	case errors.Is(err, errChanged):
		return http.StatusPreconditionFailed
	case errors.Is(err, skiff.ErrNoSpace):
		return http.StatusInsufficientStorage
	// An Update that gives up between two attempts also matches ErrConflict, but may be repeated.
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return http.StatusServiceUnavailable
	// These can match ErrRejected, but a later attempt can succeed.
	case errors.Is(err, skiff.ErrViewLost), errors.Is(err, skiff.ErrTooManyLeases), errors.Is(err, skiff.ErrUnsupported):
		return http.StatusServiceUnavailable
	case errors.Is(err, skiff.ErrConflict):
		return http.StatusConflict
	case errors.Is(err, skiff.ErrTooLarge), bodyTooLarge:
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, skiff.ErrRejected), errors.Is(err, errBadBody), errors.Is(err, errBadETag):
		return http.StatusBadRequest
	}
	// No quorum, a timeout, or a replica that is stopped or damaged. Another node may succeed.
	return http.StatusServiceUnavailable
}

// errorBody is an error response, like that of package web.
type errorBody struct {
	Error string      `json:"error"`
	Kind  string      `json:"kind,omitempty"`  // "not_found" tells a missing row from a wrong path
	Token skiff.Token `json:"token,omitempty"` // after a 504, for GET /outcome/TOKEN
}

func writeError(w http.ResponseWriter, err error) {
	body, status := errorBody{Error: err.Error()}, statusOf(err)
	if e, ok := errors.AsType[*skiff.Error](err); ok {
		body.Token = e.Token
	}
	switch status {
	case http.StatusNotFound:
		body.Kind = "not_found"
	case http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	}
	writeJSON(w, status, body)
}

// writeValue responds with the result of a call that returns a value.
func writeValue[T any](w http.ResponseWriter, value T, err error) {
	if err != nil {
		writeError(w, err)
		return
	}
	writeJSON(w, http.StatusOK, value)
}

// writeResult responds with the result of a call that returns only an error.
func writeResult(w http.ResponseWriter, err error) {
	if err != nil {
		writeError(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func writeJSON[T any](w http.ResponseWriter, status int, body T) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // fails only if the client is gone
}
