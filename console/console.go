// Package console is Skiff's web UI: a read-only status page for one cluster. It shows the
// cluster's health and fault tolerance, what to do about a problem, the members with their roles
// and replication lag, and ten minutes of request rates and events. All assets are embedded.
//
//	mux.Handle("/debug/skiff/", console.Handler(node))
package console

import (
	"context"
	"embed"
	"encoding/json"
	"net/http"
	"path"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/database"
)

//go:embed page.html page.css page.js
var files embed.FS

// Handler returns the web UI for a node's cluster. It is read-only, and shows no keys or values. It
// has no authentication and shows the members' addresses and health, so protect it like
// /debug/pprof. Mount it at a path with a trailing slash.
//
// The handler polls the members at most once a second, however many pages are open, and not at all
// while no page is open. Create it before the node starts to include the startup events. It samples
// the node until the node stops, so call [skiff.Node.Stop] even for a node that never started.
func Handler(node *skiff.Node) http.Handler {
	o := newObserver(func(ctx context.Context) situation { return pollNode(ctx, node) })
	o.pollAddons = func(ctx context.Context) [][2]string { return addonSummary(database.Uncounted(ctx), node) }
	events := node.Subscribe(100)
	go o.history.record(node, events)
	return pageHandler(o)
}

// pollNode returns the observed state of a node's cluster. It asks every member for its status.
func pollNode(ctx context.Context, node *skiff.Node) situation {
	peers, _ := node.Peers(ctx) // empty if the node is not running, which s.self shows
	s := situation{now: time.Now(), self: node.Stats()}
	if err := node.Err(); err != nil {
		s.stopReason = err.Error()
	}

	for _, p := range peers {
		s.members = append(s.members, member{MemberStatus: p})
		if p.Self && p.Stats != nil {
			s.self = *p.Stats // from the same moment as the others
		}
	}

	if s.first(func(m *member) bool { return !m.Voter && !m.isRunning() }) != nil {
		s.removeAfter = removeAfter(ctx, node)
	}
	return s
}

// removeAfter returns [skiff.Placement.RemoveAfter] from the node's own state, or 0 if it cannot read that.
func removeAfter(ctx context.Context, node *skiff.Node) time.Duration {
	ctx, cancel := context.WithTimeout(database.Uncounted(ctx), time.Second)
	defer cancel()
	policy, _ := node.DB().WithConsistency(skiff.StaleReads).Cluster().Placement(ctx)
	return policy.RemoveAfter
}

// pageHandler serves the page, its assets and its JSON state, under any path prefix.
func pageHandler(o *observer) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			http.Error(w, "the web UI is read-only", http.StatusMethodNotAllowed)
			return
		}

		header := w.Header()
		header.Set("Content-Security-Policy",
			"default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "+
				"base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
		header.Set("Cross-Origin-Resource-Policy", "same-origin")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Cache-Control", "no-cache")

		switch name := path.Base(r.URL.Path); {
		case r.URL.Path == "" || r.URL.Path[len(r.URL.Path)-1] == '/':
			http.ServeFileFS(w, r, files, "page.html")
		case name == "page.css" || name == "page.js":
			http.ServeFileFS(w, r, files, name)
		case name == "ping": // distinguishes a frozen process from a poll that waits for other members
			header.Set("Cache-Control", "no-store")
			w.WriteHeader(http.StatusNoContent)
		case name == "state":
			writeJSON(w, o.currentView(r.Context(), allowCached))
		default:
			http.NotFound(w, r)
		}
	})
}

func writeJSON(w http.ResponseWriter, v *view) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_ = json.NewEncoder(w).Encode(v) // the client may have disconnected
}
