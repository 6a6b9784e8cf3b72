package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
)

// A request usually retries while nodes refuse the client, until its deadline. A watch has no
// deadline, so its caller would take the refusals for an absence of changes. A context says which
// rule applies, because a watch also opens views.

type endOnRefusalKey struct{}

// EndOnRefusal returns a context whose requests fail with errs.ErrDenied once every known node has
// refused the client's credentials, or some have and the others stay unreachable for refusalTimeout.
// It has no effect below [RetryRefusals].
func EndOnRefusal(ctx context.Context) context.Context {
	if ctx.Value(endOnRefusalKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, endOnRefusalKey{}, true)
}

// RetryRefusals returns a context whose watches wait for new credentials. It is for callers that
// report their own lag, such as mirrors.
func RetryRefusals(ctx context.Context) context.Context {
	return context.WithValue(ctx, endOnRefusalKey{}, false)
}

// IsCredentialRefusal reports whether a node and the client do not accept each other's credentials.
// Unlike a refusal for too many clients, that lasts until a file is replaced.
func IsCredentialRefusal(err error) bool {
	return problem.Has(err, problem.BadCertificate, problem.CertificateRefused, problem.OutdatedToken,
		problem.TLSRequired, problem.TLSUnused)
}

// refusalTimeout is how long a request waits for the unreachable nodes after the others have refused
// the client. A node may be gone for good, but one that restarts may accept the client.
const refusalTimeout = time.Minute

// refusals has the refusals of the credentials during one request, since a node last accepted them.
type refusals struct {
	nodes []string
	first time.Time
}

// add records the error of an attempt at a node.
func (r *refusals) add(node string, err error) {
	wasAccepted := !errors.Is(err, errs.ErrUnreachable) && !errors.Is(err, errs.ErrPeerRefused)
	switch {
	case wasAccepted:
		*r = refusals{}
	case IsCredentialRefusal(err) && !slices.Contains(r.nodes, node):
		if len(r.nodes) == 0 {
			r.first = time.Now()
		}
		r.nodes = append(r.nodes, node)
	}
}

// endsRequest reports whether a request must give up after its refusals.
func (c *Client) endsRequest(ctx context.Context, r refusals) bool {
	if len(r.nodes) == 0 || ctx.Value(endOnRefusalKey{}) != true {
		return false
	}
	if time.Since(r.first) >= refusalTimeout {
		return true
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return !slices.ContainsFunc(c.nodes, func(node string) bool { return !slices.Contains(r.nodes, node) })
}
