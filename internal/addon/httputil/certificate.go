package httputil

import "net/http"

// LacksCertificate reports whether r arrived over TLS, but without a verified client certificate.
func LacksCertificate(r *http.Request) bool {
	return r.TLS != nil && len(r.TLS.VerifiedChains) == 0
}
