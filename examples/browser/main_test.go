package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/examples/browser/internal/democert"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestTokenPermitsOnlyNotes(t *testing.T) {
	ctx := t.Context()
	tls, err := democert.Create(t.TempDir())
	check(t, err)
	address, err := freeAddress()
	check(t, err)
	node, err := startNode(ctx, address, tls)
	check(t, err)
	defer node.Stop(context.Background())
	token, err := newVisitorToken(ctx, node.DB().Cluster())
	check(t, err)
	db, err := skiff.Dial(ctx, []string{address}, skiff.DialOptions{TLS: &skiff.TLS{CAFile: tls.CAFile}, Token: token})
	check(t, err)
	defer db.Close()

	check(t, db.Put([]byte("notes/a"), nil, nil))
	if err := db.Put([]byte("other"), nil, nil); !errors.Is(err, skiff.ErrDenied) {
		t.Errorf("put outside notes/: got %v, want ErrDenied", err)
	}
	if _, err := db.Cluster().Roles(ctx); !errors.Is(err, skiff.ErrDenied) {
		t.Errorf("list roles: got %v, want ErrDenied", err)
	}
}

func TestSiteRoutes(t *testing.T) {
	tls, err := democert.Create(t.TempDir())
	check(t, err)
	handler := site{node: "own.invalid:9490", caFile: tls.CAFile}.handler("http://app.example")
	for path, want := range map[string]int{
		"/":                         http.StatusOK,
		"/ca.pem":                   http.StatusOK,
		"/key.pem":                  http.StatusNotFound,
		"/skiff/own.invalid:9490":   http.StatusForbidden, // the request has no origin
		"/skiff/other.invalid:9490": http.StatusNotFound,
	} {
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequest(http.MethodGet, path, nil))
		if response.Code != want {
			t.Errorf("%s: got status %d, want %d", path, response.Code, want)
		}
	}
}
