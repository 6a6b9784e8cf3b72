package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/skiffdb/skiff/examples/browser/ws"
)

// site is what the HTTP server offers. It has no secret: any local process can fetch its files, and
// with DNS rebinding, so can another site. In particular, it does not hand out the token.
type site struct {
	page   pageFiles
	node   string // HOST:PORT
	caFile string
}

// handler serves the files, and the gateway for pages from origin.
func (s site) handler(origin string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServer(http.Dir("static")))
	mux.Handle("GET /page.wasm", serveFile(s.page.program))
	mux.Handle("GET /wasm_exec.js", serveFile(s.page.loader))
	mux.Handle("GET /ca.pem", serveFile(s.caFile))
	mux.HandleFunc("GET /nodes", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, s.node) })
	mux.Handle("GET /skiff/"+s.node, ws.Gateway{Node: s.node, Origins: []string{origin}})
	return mux
}

func serveFile(path string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, path) }
}

// pageFiles are the paths of a WebAssembly program, and of the loader from the same version of Go.
type pageFiles struct{ program, loader string }

// buildPage compiles ./page into dir.
func buildPage(ctx context.Context, dir string) (pageFiles, error) {
	program := filepath.Join(dir, "page.wasm")
	// goleveldb compiles for WebAssembly only with this tag.
	build := exec.CommandContext(ctx, "go", "build", "-tags", "nacl", "-o", program, "./page")
	build.Env = append(os.Environ(), "GOOS=js", "GOARCH=wasm")
	if out, err := build.CombinedOutput(); err != nil {
		return pageFiles{}, fmt.Errorf("build ./page, which must be in the working directory: %w\n%s", err, out)
	}

	root, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return pageFiles{}, fmt.Errorf("go env GOROOT: %w", err)
	}
	loader := filepath.Join(strings.TrimSpace(string(root)), "lib", "wasm", "wasm_exec.js")
	return pageFiles{program: program, loader: loader}, nil
}
