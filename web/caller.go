package web

import (
	"net"
	"net/http"
	"net/netip"
	"strings"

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
		return "token " + access.RoleOfToken(access.HashToken(token)) // defaultDB has verified it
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
