package web_test

import (
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/web"
)

// ask sends a request to a handler on db, without a connection.
func ask(t *testing.T, db *skiff.DB, method, path string) (status int, token, body string) {
	t.Helper()
	answer := httptest.NewRecorder()
	openHandler(db, web.Options{Timeout: 2 * time.Second}).ServeHTTP(answer,
		httptest.NewRequestWithContext(t.Context(), method, "http://localhost"+path, strings.NewReader("v")))
	var failure struct{ Token string }
	_ = json.Unmarshal(answer.Body.Bytes(), &failure) // the body may be a raw value
	return answer.Code, failure.Token, answer.Body.String()
}

// Without a quorum, 503 means that nothing was written, and 504 has a token for looking up the
// outcome.
func TestOutcomes(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		clustertest.MustPut(t, db, "before", "v")
		for i := range 3 { // so that each has it
			clustertest.WantValue(t, c.Node(i).DB(), "before", "v")
		}

		for i := range 3 {
			c.Isolate(i)
		}

		tokens := map[string]string{}
		for _, key := range []string{"plain", "brief?ttl=1h"} {
			status, token, body := ask(t, db, "PUT", "/kv/"+key)
			if status != 503 && (status != 504 || token == "") {
				t.Errorf("%s: got %d, %s, want 503, or 504 with a token", key, status, body)
			}
			tokens[key] = token
		}

		if status, token, body := ask(t, db, "POST", "/lease?ttl=1h"); status != 504 || token != "" {
			t.Errorf("a lease: got %d, %s, want 504 without a token", status, body)
		}

		for path, want := range map[string]int{
			"/kv/before": 503, "/kv/before?read=stale": 200, "/kv": 503, "/kv?read=stale": 200,
		} {
			if status, _, body := ask(t, db, "GET", path); status != want {
				t.Errorf("%s: unexpected response %d %s", path, status, body)
			}
		}

		c.Net.Heal()
		c.WaitReady()

		for key, token := range tokens {
			applied := false
			if token != "" {
				status, _, body := ask(t, db, "GET", "/outcome/"+token)
				applied = strings.Contains(body, `"applied":true`)
				if status != 200 {
					t.Errorf("the result of %s: got %d, %s, want status 200", key, status, body)
				}
			}
			path, _, _ := strings.Cut(key, "?")
			if status, _, _ := ask(t, db, "GET", "/kv/"+path); (status == 200) != applied {
				t.Errorf("%s has the token %q, applied %v, and then status %d, want 200 exactly if it was applied",
					key, token, applied, status)
			}
		}
	})
}

// A write that was applied, but misses its commit level, does not return 503.
func TestNotEverywhere(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		leader := c.WaitLeader()
		db := c.DB(leader).WithCommit(skiff.CommitAll)
		clustertest.MustPut(t, db, "connects", "")

		c.Pause((leader + 1) % 3)
		status, token, body := ask(t, db, "PUT", "/kv/k")
		if status != 504 || !strings.Contains(body, "applied, but not everywhere") {
			t.Errorf("got %d, %s, want status 504 with 'applied, but not everywhere'", status, body)
		}

		if status, _, body := ask(t, db, "GET", "/outcome/"+token); status != 200 ||
			!strings.HasPrefix(body, `{"applied":true`) {
			t.Errorf("the outcome: got %d, %s, want status 200 with applied = true", status, body)
		}

		c.Resume((leader + 1) % 3)
	})
}
