package web_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/web"
)

// An error response is in no memory budget, so it must not grow with the request.
func TestErrorDoesNotRepeatTheRequest(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, nil).Node(0).DB()
		clustertest.MustPut(t, db, "k", "v")
		handler := openHandler(db, web.Options{})
		expand := strings.NewReplacer("LONG", strings.Repeat("x", 100<<10)).Replace

		for _, test := range []struct{ request, header, body string }{
			{request: "POST /txn", body: `{"op":"LONG"}`},
			{request: "POST /txn", body: `{"if":"LONG","key":"k"}`},
			{request: "POST /txn", body: `{"if":"present","key":"LONG"}`},
			{request: "POST /txn", body: `{"if":"version","key":"k","version":"LONG"}`},
			{request: "POST /txn", body: `{"key":"k","value":"v","LONG":1}`},
			{request: "POST /txn", body: `{"LONG":1,"LONG":1}`},
			{request: "POST /txn", body: `{"LONG":}`},
			{request: "POST /txn?LONG"},
			{request: "GET /LONG"},
			{request: "GET /kv?LONG"},
			{request: "GET /kv?LONG&LONG"},
			{request: "GET /kv?limit=LONG"},
			{request: "GET /kv?read=LONG"},
			{request: "GET /kv/LONG"},
			{request: "GET /lease/LONG"},
			{request: "GET /outcome/LONG"},
			{request: "POST /lease?ttl=LONG"},
			{request: "PUT /kv/LONG"},
			{request: "PUT /kv/k?ttl=LONG"},
			{request: "PUT /kv/k?lease=LONG"},
			{request: "PUT /kv/k", header: "Content-Encoding"},
			{request: "GET /kv/k", header: "If-Match"},
			{request: "PUT /kv/k", header: "If-Match"},
			{request: "PUT /kv/k", header: "If-None-Match"},
			{request: "PUT /kv/k", header: "Origin"},
			{request: "GET .LONG/kv"}, // extends the host
		} {
			method, path, _ := strings.Cut(expand(test.request), " ")
			r := httptest.NewRequest(method, "http://localhost"+path, strings.NewReader(expand(test.body)))
			if test.header != "" {
				r.Header.Set(test.header, expand("LONG"))
			}

			w := httptest.NewRecorder()
			handler.ServeHTTP(w, r)
			if w.Code < http.StatusBadRequest || w.Body.Len() > 1<<10 {
				t.Errorf("%+v: got %d with %d bytes, want a short error: %.80s", test, w.Code, w.Body.Len(), w.Body)
			}
		}
	})
}
