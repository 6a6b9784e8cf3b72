package web_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/skiffdb/skiff/web"
)

// This server has the API under /api, and other routes beside it. The API's requests bypass the
// ServeMux, which would redirect the key "tenant//config" to "tenant/config".
func ExampleHandler() {
	node, cleanUp := newExampleNode()
	defer cleanUp()
	if err := node.Start(context.Background()); err != nil {
		log.Fatal(err)
	}
	defer node.Stop(context.Background())

	mux := http.NewServeMux()
	mux.HandleFunc("GET /hello", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") })
	api := http.StripPrefix("/api", web.Handler(node.DB(), web.Options{}))

	routes := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/api/") {
			api.ServeHTTP(w, r)
		} else {
			mux.ServeHTTP(w, r)
		}
	})

	for _, path := range []string{"/hello", "/api/kv/tenant//config"} {
		response := httptest.NewRecorder()
		routes.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
		fmt.Println(path, http.StatusText(response.Code)) // the API needs an access token
	}
	// Output:
	// /hello OK
	// /api/kv/tenant//config Unauthorized
}
