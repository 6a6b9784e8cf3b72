package node

import (
	"fmt"
	"net/http"
	"strings"
)

// addGroupUIs serves the web UI of each Raft group (--group) at /GROUP/, and an index of the groups
// at /.
func addGroupUIs(mux *http.ServeMux, groups []*groupServer) {
	var links strings.Builder
	links.WriteString(`<!doctype html><html lang="en"><meta name="viewport" content="width=device-width"><meta name="color-scheme" content="light dark"><title>Skiff</title><h1>Groups</h1><ul>`)
	for _, g := range groups {
		fmt.Fprintf(&links, `<li><a href="%[1]s/">%[1]s</a>`, g.name) // group names need no escaping
		// The monitor forwards to the UI of the group's current node.
		mux.Handle("/"+g.name+"/", g.monitor)
	}
	mux.HandleFunc("/{$}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, links.String()) })
}
