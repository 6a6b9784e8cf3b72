package web

import (
	"cmp"
	"fmt"
	"net/http"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/httputil"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Probes returns a handler that answers two health probes from the node's memory, with 200 or 503.
// It passes all other requests to next, or responds with 404 if next is nil. It works before the
// node has started, and is safe for concurrent use.
//
//   - /healthz is for liveness. It fails only if the node has failed ([skiff.StateFailed]). It
//     passes during a repair. It also passes without a quorum, or an outage would restart the
//     surviving nodes.
//   - /readyz is for readiness. It fails unless [skiff.Stats.Ready] is set, and each [Service] is
//     ready. Its text has the reason, such as "starting" during a repair. That can name the
//     addresses of other nodes, so a public proxy should not forward this path. Addresses include
//     the group, so over TLS a group's node gives the full reason only to a client with a
//     certificate.
//
// A program that calls [skiff.Node.Run] must serve the probes before that call, and not from its
// function: the function runs only after a repair, which can take as long as a snapshot transfer.
func Probes(node *skiff.Node, next http.Handler) http.Handler {
	if next == nil {
		next = http.NotFoundHandler()
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/healthz":
			writeLiveness(w, node.State())
		case "/readyz":
			writeReadiness(w, r, node)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

func writeLiveness(w http.ResponseWriter, state skiff.State) {
	if state == skiff.StateFailed {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	fmt.Fprintln(w, state)
}

func writeReadiness(w http.ResponseWriter, r *http.Request, node *skiff.Node) {
	stats := node.Stats()
	if stats.Ready && checkServices(r) != nil {
		http.Error(w, "not ready: the program's services are starting", http.StatusServiceUnavailable)
		return
	}
	if stats.Ready {
		fmt.Fprintln(w, "ready")
		return
	}

	if _, group := address.SplitGroup(node.Address()); group != "" && httputil.LacksCertificate(r) {
		stats.WaitingFor = "" // its addresses name the group
	}

	// StateStopped is also the state before Start has returned. A node that is stopping has an uptime,
	// and one whose Start has failed has an error.
	reason := cmp.Or(stats.WaitingFor, string(stats.State))
	if stats.State == skiff.StateStopped && stats.Uptime == 0 && node.Err() == nil {
		reason = "starting"
	}
	http.Error(w, "not ready: "+reason, http.StatusServiceUnavailable)
}
