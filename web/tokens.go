package web

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// tokenStatus is the result of asking the cluster about an access token.
type tokenStatus int

const (
	tokenUnchecked tokenStatus = iota // the check has failed, for example without a leader
	tokenValid                        // it can be revoked later, so the cluster checks each request
	tokenUnknown                      // it stays so, because new tokens are random
)

// withAnyToken returns the handle for a request whose access token need not exist: until access
// control is on, an unknown token has all permissions. On a client, each role keeps a connection
// and a goroutine, so only a valid token gets its own role.
func (s *service) withAnyToken(r *http.Request, token string) (*skiff.DB, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), s.options.Timeout) // see writeContext
	defer cancel()

	status := s.cachedTokenStatus(ctx, token)
	if status == tokenUnchecked && !s.servesUnknownTokens(ctx) {
		var err error
		status, err = s.checkToken(ctx, token)
		if err != nil {
			return nil, err
		}
	}

	hash := access.HashToken(token)
	switch {
	case status == tokenValid:
		return s.db.As(access.RoleOfToken(hash)), nil
	case r.URL.Path == "/watch":
		// A connection has a limit of watches. At MaxStreams, these are under half full on average.
		connections := 1 + 2*s.options.MaxStreams/protocol.MaxWatches
		return s.asUnknownToken(int(hash[0]) % connections), nil
	}
	return s.asUnknownToken(0), nil
}

// asUnknownToken returns the n-th of the handles that unknown tokens share. No token has its hash.
func (s *service) asUnknownToken(n int) *skiff.DB {
	return s.db.As(access.RoleOfToken(access.Token{byte(n)}))
}

// servesUnknownTokens reports whether the node confirms that access control is off. Unlike the check
// of an unknown token, it needs no leader, so stale reads stay available.
func (s *service) servesUnknownTokens(ctx context.Context) bool {
	_, err := s.asUnknownToken(0).WithContext(ctx).WithConsistency(skiff.StaleReads).Has(nil, nil)
	return err == nil
}

// tokenCheckTimeout bounds what a token check adds to a stale read while there is no leader.
const tokenCheckTimeout = time.Second

// cachedTokenStatus returns a recent status of a token, or else checks it briefly.
func (s *service) cachedTokenStatus(ctx context.Context, token string) tokenStatus {
	if status, cached := s.tokens.get(access.HashToken(token)); cached {
		return status
	}

	// Half of Timeout remains for the later steps of withAnyToken. A client that disconnects must
	// not leave tokenUnchecked in the cache.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(tokenCheckTimeout, s.options.Timeout/2))
	defer cancel()
	status, _ := s.checkToken(ctx, token) // the status shows a failure
	return status
}

// checkToken asks the cluster about a token, and caches the status. The error is the reason for
// tokenUnchecked.
func (s *service) checkToken(ctx context.Context, token string) (tokenStatus, error) {
	_, err := s.db.AsToken(ctx, token)

	status := tokenUnchecked
	switch {
	case err == nil:
		status = tokenValid
	case isUnknownToken(err):
		status = tokenUnknown
		err = nil
	}

	s.tokens.put(access.HashToken(token), status)
	return status, err
}

// isUnknownToken reports whether an error of [skiff.DB.AsToken] refuses the token. ErrPeerRefused is
// about this program's own credentials.
func isUnknownToken(err error) bool {
	return errors.Is(err, skiff.ErrDenied) && !errors.Is(err, skiff.ErrPeerRefused)
}

// maxCachedTokens bounds a [tokenCache].
const maxCachedTokens = 4096

// tokenCache remembers which access tokens exist, since a check can cost a round trip. It is
// emptied when it is full, and after [tokenRecheckInterval]. The zero value is ready to use.
type tokenCache struct {
	mu       sync.Mutex
	since    time.Time
	statuses map[access.Token]tokenStatus
}

// get returns the status of the token with this hash. cached is false if the cache has no current
// result.
func (c *tokenCache) get(hash access.Token) (status tokenStatus, cached bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	status, cached = c.statuses[hash]
	return status, cached && time.Since(c.since) < tokenRecheckInterval
}

// put stores a result. It first empties the cache if that is full or has expired.
func (c *tokenCache) put(hash access.Token, status tokenStatus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.statuses == nil || len(c.statuses) == maxCachedTokens || time.Since(c.since) >= tokenRecheckInterval {
		c.since = time.Now()
		c.statuses = map[access.Token]tokenStatus{}
	}
	c.statuses[hash] = status
}
