package web

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// localCaller stands for all unidentified clients on this machine. It has no quota, since it is
// usually a reverse proxy.
const localCaller = "local"

// caller returns the name whose quota the request uses. A client cannot invent names: an access
// token counts only if the cluster knows it.
func (q *request) caller() string {
	if q.callerName == "" {
		q.callerName = q.identify()
	}
	return q.callerName
}

// identify returns the name of the request's client for quotas, as Options.Caller documents it.
// Each kind of name has its own prefix, so that names of different kinds cannot collide.
func (q *request) identify() string {
	if q.s.options.Caller != nil {
		if name := q.s.options.Caller(q.Request); name != "" {
			return "name " + name
		}
	}
	role, hasCert := roleOf(q.Request)
	customAuth := q.s.options.DB != nil
	if token, ok := bearerToken(q.Request); ok && !customAuth {
		verified := q.TLS != nil && !hasCert // defaultDB has already verified the token
		if hash := access.HashToken(token); verified || q.tokenExists(token, hash) {
			return "token " + access.RoleOfToken(hash)
		}
	}
	host, _, err := net.SplitHostPort(q.RemoteAddr)
	if err != nil {
		host = q.RemoteAddr
	}
	switch {
	case isLocal(q.Request, host):
		return localCaller
	case hasCert && !customAuth:
		return "role " + role
	}
	return "address " + host
}

// isLocal reports whether a request from host came over loopback or a Unix socket. Go reports the
// address of an unnamed Unix socket as "@".
func isLocal(r *http.Request, host string) bool {
	if _, unix := r.Context().Value(http.LocalAddrContextKey).(*net.UnixAddr); unix || host == "@" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

// bearerToken returns the access token of a request, if it has one.
func bearerToken(r *http.Request) (token string, ok bool) {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return token, strings.EqualFold(scheme, "Bearer")
}

// tokenCheckTimeout bounds what a token check adds to a stale read while there is no leader.
const tokenCheckTimeout = time.Second

// tokenExists reports whether the cluster is known to have an access token. The result only selects
// a quota and grants no permission, so it may be stale.
func (q *request) tokenExists(token string, hash access.Token) bool {
	if exists, cached := q.s.tokens.get(hash); cached {
		return exists
	}
	// A client that disconnects must not leave a wrong result in the cache.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(q.Context()), tokenCheckTimeout)
	defer cancel()
	_, err := q.s.db.AsToken(ctx, token)
	q.s.tokens.put(hash, err == nil)
	return err == nil
}

// maxCachedTokens bounds a [tokenCache].
const maxCachedTokens = 4096

// tokenCache remembers which access tokens exist, since a check can cost a round trip. It is
// emptied when it is full, and after [tokenRecheckInterval]. The zero value is ready to use.
type tokenCache struct {
	mu     sync.Mutex
	since  time.Time
	exists map[access.Token]bool
}

// get returns whether the token with this hash exists. cached is false if the cache has no current
// result.
func (c *tokenCache) get(hash access.Token) (exists, cached bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	exists, cached = c.exists[hash]
	return exists, cached && time.Since(c.since) < tokenRecheckInterval
}

// put stores a result. It first empties the cache if that is full or has expired.
func (c *tokenCache) put(hash access.Token, exists bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.exists == nil || len(c.exists) == maxCachedTokens || time.Since(c.since) >= tokenRecheckInterval {
		c.since = time.Now()
		c.exists = map[access.Token]bool{}
	}
	c.exists[hash] = exists
}
