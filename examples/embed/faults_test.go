package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// An increment counts after a 200, does not after a 503, and has a token that tells after a 504.
func TestCounterUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		handler := newHandler(c.Node(0), defaultTimeout, false)
		do := func(ctx context.Context, method, path string) *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, nil))
			return w
		}

		applied := 0
		var tokens []string
		increment := func(ctx context.Context) {
			switch w := do(ctx, "POST", "/counters/visits"); w.Code {
			case http.StatusOK:
				applied++
			case http.StatusServiceUnavailable:
			default:
				var body struct{ Token string }
				if json.Unmarshal(w.Body.Bytes(), &body) != nil || body.Token == "" {
					t.Errorf("got %d %s, want a token", w.Code, w.Body)
				}
				tokens = append(tokens, body.Token)
			}
		}
		clustertest.During(t, func() { c.Outages(defaultTimeout) }, time.Minute, increment)

		for _, token := range tokens {
			if strings.Contains(do(t.Context(), "GET", "/outcome/"+token).Body.String(), `"applied":true`) {
				applied++
			}
		}
		if got := do(t.Context(), "GET", "/counters/visits").Body.String(); got != fmt.Sprintln(applied) {
			t.Errorf("the counter is %q, want %d", got, applied)
		}
		if len(tokens) == 0 {
			t.Error("no request got a 504, want some")
		}
	})
}
