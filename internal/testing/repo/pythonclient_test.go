package repo_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/web"
)

// An API gateway gives up on a write that is applied. Its 504 is JSON too, but has no token.
func TestPythonClientDoesNotRepeatWithoutToken(t *testing.T) {
	enterRepository(t)
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("the client needs python3, which is not here")
	}

	db := skifftest.New(t, 1).DB(0)
	api := web.Handler(db, web.Options{Anonymous: db})
	var timedOut atomic.Bool
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("If-Match") == "" || timedOut.Swap(true) {
			api.ServeHTTP(w, r)
			return
		}
		api.ServeHTTP(httptest.NewRecorder(), r)
		w.WriteHeader(http.StatusGatewayTimeout)
		_, _ = io.WriteString(w, `{"message": "timeout"}`)
	}))
	defer gateway.Close()

	client, err := os.ReadFile("examples/http/client.py")
	require.NoError(t, err)
	python := exec.CommandContext(t.Context(), "python3", "-")
	python.Stdin = strings.NewReader(strings.ReplaceAll(string(client), "http://127.0.0.1:8080", gateway.URL))
	if out, err := python.CombinedOutput(); err == nil || !strings.Contains(string(out), "504") {
		t.Errorf("the client returned %v, want it to fail with the 504:\n%s", err, out)
	}

	if stock, err := db.Get([]byte("stock"), nil); string(stock) != "2" {
		t.Errorf("the stock is %q, %v, want 2: one less than at the start", stock, err)
	}
}
