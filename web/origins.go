package web

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/skiffdb/skiff/internal/addon/httputil"
)

// originPolicy decides which web pages may use the handler. It implements CORS, and protects
// against CSRF and DNS rebinding.
type originPolicy struct {
	origins []string
	hosts   []string // host names of the origins
	csrf    *http.CrossOriginProtection
	invalid error // set if Options.Origins is invalid
}

// newOriginPolicy returns the policy that allows the given origins. If an origin is invalid, the
// policy refuses every request.
func newOriginPolicy(origins []string) *originPolicy {
	p := &originPolicy{csrf: http.NewCrossOriginProtection()}
	for _, given := range origins {
		origin, _ := httputil.NormalizeOrigin(given) // an origin that no browser sends has no effect
		p.origins = append(p.origins, origin)
		if err := p.csrf.AddTrustedOrigin(origin); err != nil {
			p.invalid = &statusError{http.StatusInternalServerError, fmt.Errorf("web.Options.Origins: %w", err)}
		}
		if u, err := url.Parse(origin); err == nil {
			p.hosts = append(p.hosts, u.Hostname())
		}
	}
	return p
}

// admit returns an error for a request from a page that may not use the handler. For an allowed
// origin it sets the CORS headers.
func (p *originPolicy) admit(w http.ResponseWriter, r *http.Request) error {
	if p.invalid != nil {
		return p.invalid
	}
	if !p.isSafeHost(r) {
		return &statusError{http.StatusForbidden,
			fmt.Errorf("without TLS, host %.100q is refused to prevent DNS rebinding: "+
				"use an IP address, or list the origin http://%.100s in Options.Origins (--api-origin)",
				r.Host, r.Host)}
	}

	httputil.AllowOrigin(w, r, p.origins)
	if err := p.csrf.Check(r); err != nil {
		return &statusError{http.StatusForbidden,
			fmt.Errorf("cross-origin write refused: list the origin in Options.Origins (--api-origin): %w", err)}
	}
	return nil
}

// isSafeHost reports whether the request's Host is safe from DNS rebinding. Without TLS, a foreign
// page can point its own domain at this machine, and then counts as same-origin. Such a domain
// always contains a dot.
func (p *originPolicy) isSafeHost(r *http.Request) bool {
	host := strings.ToLower(r.Host)
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return r.TLS != nil || !strings.Contains(host, ".") ||
		net.ParseIP(strings.Trim(host, "[]")) != nil || slices.Contains(p.hosts, host)
}
