package client

import (
	"context"
	"slices"

	"github.com/skiffdb/skiff/internal/base/problem"
)

// A request usually retries while nodes refuse the client, until its deadline. A watch has no
// deadline, so its caller would take the refusals for an absence of changes. A context says which
// rule applies, because a watch also opens views.

type endOnRefusalKey struct{}

// EndOnRefusal returns a context whose requests fail with errs.ErrDenied once every known node has
// refused the client's credentials. It has no effect below [RetryRefusals].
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

// refusals lists the nodes that have refused the credentials during one request.
type refusals []string

// add records the error of an attempt at a node.
func (r *refusals) add(node string, err error) {
	if IsCredentialRefusal(err) && !slices.Contains(*r, node) {
		*r = append(*r, node)
	}
}

// endsRequest reports whether a request must give up after its refusals.
func (c *Client) endsRequest(ctx context.Context, r refusals) bool {
	if len(r) == 0 || ctx.Value(endOnRefusalKey{}) != true {
		return false
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return !slices.ContainsFunc(c.nodes, func(node string) bool { return !slices.Contains(r, node) })
}
