package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/skifftest"
)

// A leader that is partitioned during a write responds with 504, and a token that later resolves
// the outcome. This timing cannot be reproduced with real processes.
func TestUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		handler := newHandler(c.Node(leader), defaultTimeout, false)
		do := func(method, path string) *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequest(method, "http://localhost"+path, strings.NewReader("{}")))
			return w
		}
		if w := do("PUT", "/accounts/1"); w.Code != http.StatusNoContent {
			t.Fatalf("PUT: got %d %s, want 204", w.Code, w.Body)
		}

		c.Partition([]int{leader}, []int{(leader + 1) % 3, (leader + 2) % 3})
		w := do("DELETE", "/accounts/1") // a PUT is a transaction, which fails before its commit
		var body struct{ Token skiff.Token }
		if err := json.Unmarshal(w.Body.Bytes(), &body); err != nil ||
			w.Code != http.StatusGatewayTimeout || body.Token == "" {
			t.Fatalf("got %d %s, %v, want 504 with a token", w.Code, w.Body, err)
		}

		c.Heal()
		c.WaitReady()
		if w := do("GET", "/outcome/"+string(body.Token)); !strings.Contains(w.Body.String(), `"applied":false`) {
			t.Errorf(`the outcome is %d %s, want "applied":false`, w.Code, w.Body)
		}
		if w := do("GET", "/accounts/1"); w.Code != http.StatusOK {
			t.Errorf("GET: got %d %s, want 200", w.Code, w.Body)
		}
	})
}

func TestETags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := skifftest.New(t, 1).DB(0)
		routes := tableRoutes(func(*http.Request) (*skiff.DB, error) { return db, nil }, defaultTimeout)
		do := func(method string, want int, ifMatch ...string) (etag string) {
			t.Helper()
			r, w := httptest.NewRequestWithContext(t.Context(), method, "/accounts/1", strings.NewReader("{}")),
				httptest.NewRecorder()
			r.Header["If-Match"] = ifMatch
			routes.ServeHTTP(w, r)
			if w.Code != want {
				t.Errorf("%s with If-Match %q: %d %s, want %d", method, ifMatch, w.Code, w.Body, want)
			}
			return w.Header().Get("ETag")
		}

		first := do("PUT", 204)
		second := do("PUT", 204, first)
		do("PUT", 412, first)
		do("PUT", 400, "")
		if read := do("GET", 200); read != second || second == first {
			t.Errorf("the ETags are %s and %s, and a read has %s, want two different ones, and the second in the read",
				first, second, read)
		}

		do("DELETE", 412, first)
		do("DELETE", 400, "")
		do("GET", 200)
		do("DELETE", 204, second)
		do("GET", 404)
	})
}
