package httputil

import (
	"cmp"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// hostName matches the host names that a browser can send. defaultPort holds the port that it omits
// from an origin, by scheme.
var (
	hostName    = regexp.MustCompile(`^[a-z0-9._-]+$`)
	defaultPort = map[string]string{"http": "80", "https": "443"}
)

// NormalizeOrigin returns an HTTP or HTTPS origin as browsers send it: in lower case, without the
// default port, and without a trailing slash. It returns any other text in lower case. It also does
// so, with an error, if the origin has user info or a host that no browser could send.
func NormalizeOrigin(origin string) (string, error) {
	origin = strings.ToLower(origin)
	u, _ := url.Parse(origin)
	// not an origin, or an app's origin, which can have any form
	if u == nil || u.Host == "" || defaultPort[u.Scheme] == "" {
		return origin, nil
	}

	host := u.Hostname()
	if ip, err := netip.ParseAddr(host); err == nil && ip.Is6() {
		host = "[" + ip.String() + "]"
	} else if u.User != nil || !hostName.MatchString(host) {
		return origin, fmt.Errorf("no browser sends the origin %s: "+
			"it needs one host in ASCII, such as xn--bcher-kva.example for bücher.example", origin)
	}
	if port := u.Port(); port != "" && port != defaultPort[u.Scheme] {
		host += ":" + port
	}

	u.Host = host
	u.Path = strings.TrimSuffix(u.Path, "/")
	return u.String(), nil
}

// AllowOrigin sets the CORS headers that let a page read the response, if the request's origin is
// in origins. The origins must be normalized with [NormalizeOrigin].
func AllowOrigin(w http.ResponseWriter, r *http.Request, origins []string) {
	w.Header().Add("Vary", "Origin")
	w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")

	origin := r.Header.Get("Origin")
	if !slices.Contains(origins, origin) {
		return
	}

	w.Header().Set("Cross-Origin-Resource-Policy", "cross-origin")
	w.Header().Set("Access-Control-Allow-Origin", origin)
	w.Header().Set("Access-Control-Allow-Credentials", "true")
	w.Header().Set("Access-Control-Expose-Headers", "ETag, Retry-After, Skiff-Expires")
	w.Header().Set("Access-Control-Allow-Methods", "GET, HEAD, PUT, POST, DELETE")

	// Allow all requested headers. A library can add headers such as traceparent, and the browser
	// refuses the whole request unless they are allowed.
	asked := strings.Join(r.Header.Values("Access-Control-Request-Headers"), ", ")
	w.Header().Set("Access-Control-Allow-Headers",
		cmp.Or(asked, "Authorization, Content-Type, If-Match, If-None-Match, Last-Event-ID"))
}
