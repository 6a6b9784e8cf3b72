package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/duration"
)

// lease is the JSON form of a lease. Times are in seconds.
type lease struct {
	ID   uint64  `json:"lease"`
	TTL  float64 `json:"ttl"`
	Left float64 `json:"left"`
}

// leaseID parses a decimal lease ID. The error has the status 400.
func leaseID(text string) (uint64, error) {
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, badRequest(fmt.Errorf("%.100q is not a lease ID", text))
	}
	return id, nil
}

// leaseError maps the error of a lease request to its HTTP status. 503 becomes 504, because the
// request may have taken effect. The client can retry it.
func leaseError(err error) error {
	switch {
	case errors.Is(err, skiff.ErrLeaseEnded):
		return &statusError{http.StatusNotFound, err}
	case statusOf(err) == http.StatusServiceUnavailable, statusOf(err) == http.StatusGatewayTimeout:
		// drop the retry token: the client needs a lease, not the outcome
		return &statusError{http.StatusGatewayTimeout, errors.New(err.Error())}
	}
	return err
}

// grantLease serves POST /lease: it creates a lease with the TTL in the query.
func (q *request) grantLease(w http.ResponseWriter) error {
	ttl, err := duration.Parse(q.query.Get("ttl"))
	if err != nil {
		return badRequest(errors.New("ttl must be a duration such as 30s"))
	}

	ctx, cancel := q.writeContext()
	defer cancel()
	l, err := q.db.Leases().Grant(ctx, ttl)
	if err != nil {
		return leaseError(err)
	}

	writeJSON(w, http.StatusCreated, lease{l.ID, l.TTL.Seconds(), l.Left.Seconds()})
	return nil
}

func (q *request) renewLease(w http.ResponseWriter) error { return q.callLease(w, skiff.Leases.Renew) }

func (q *request) leaseStatus(w http.ResponseWriter) error {
	return q.callLease(w, skiff.Leases.Status)
}

// callLease calls method with the lease ID in the path, and responds with the lease's status.
func (q *request) callLease(
	w http.ResponseWriter, method func(skiff.Leases, context.Context, uint64) (skiff.LeaseStatus, error),
) error {
	id, err := leaseID(q.pathParam)
	if err != nil {
		return err
	}

	ctx, cancel := q.writeContext()
	defer cancel()
	l, err := method(q.db.Leases(), ctx, id)
	if err != nil {
		return leaseError(err)
	}

	writeJSON(w, http.StatusOK, lease{l.ID, l.TTL.Seconds(), l.Left.Seconds()})
	return nil
}

// revokeLease revokes the lease in the path. It also succeeds if the lease no longer exists.
func (q *request) revokeLease(w http.ResponseWriter) error {
	id, err := leaseID(q.pathParam)
	if err != nil {
		return err
	}

	ctx, cancel := q.writeContext()
	defer cancel()
	if err := q.db.Leases().Revoke(ctx, id); err != nil && !errors.Is(err, skiff.ErrLeaseEnded) {
		return leaseError(err)
	}

	w.WriteHeader(http.StatusNoContent)
	return nil
}
