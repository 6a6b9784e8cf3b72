package daemon

import (
	"fmt"
	"net/http"
	"regexp"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/httputil"
)

// hostName matches a value that a browser can send in the Host header. URLs and wildcards do not
// match.
var hostName = regexp.MustCompile(`^[A-Za-z0-9._-]+(:\d+)?$`)

// CheckHosts returns a usage error if --http-host is invalid.
func (o *HTTPOptions) CheckHosts() error {
	if len(o.hosts) > 0 && o.Address == "" {
		return cli.Usagef("--http-host needs --http")
	}
	for _, host := range o.hosts {
		if !hostName.MatchString(host) {
			return cli.Usagef("--http-host: %.100q is not a host name such as skiff.example; IP addresses are always allowed", host)
		}
	}
	return nil
}

// requireTrustedHost refuses requests without TLS that may come from DNS rebinding. That includes a
// server at a wildcard address: a container's port is often published on loopback only.
func (o *HTTPOptions) requireTrustedHost(h http.Handler) http.Handler {
	var allowed []string
	for _, host := range o.hosts {
		allowed = append(allowed, httputil.HostName(host))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !httputil.TrustedHost(r, allowed) {
			http.Error(w, fmt.Sprintf("host %.100q is refused to prevent DNS rebinding: "+
				"use an IP address or localhost, or allow the name with --http-host",
				httputil.HostName(r.Host)), http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}
