package httputil

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// A handler reads the decompressed body, and gets an error for a truncated body.
func TestHandler(t *testing.T) {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if _, err := io.WriteString(w, "21 °C"); err != nil {
		t.Fatal(err)
	}
	require.NoError(t, w.Close())

	for _, test := range []struct {
		name, body string
		codings    []string
		status     int
		want       string
	}{
		{"plain", "21 °C", nil, 200, "21 °C"},
		{"gzip", packed.String(), []string{"gzip"}, 200, "21 °C"},
		{"in capitals, with an encoding that changes nothing", packed.String(), []string{"identity", " GZIP"}, 200, "21 °C"},
		{"an empty body", "", []string{"gzip"}, 200, ""},
		{"broken off", packed.String()[:packed.Len()-1], []string{"gzip"}, 400, ""},
		{"not compressed", "21 °C", []string{"gzip"}, 400, ""},
		{"compressed twice", packed.String(), []string{"gzip", "gzip"}, 415, ""},
		{"another encoding", "21 °C", []string{"zstd"}, 415, ""},
	} {
		r, answer := httptest.NewRequestWithContext(
			t.Context(), http.MethodPost, "/", bytes.NewReader([]byte(test.body)),
		), httptest.NewRecorder()
		for _, coding := range test.codings {
			r.Header.Add("Content-Encoding", coding)
		}

		got := ""
		Decompress(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			content, err := io.ReadAll(r.Body)
			if err != nil {
				w.WriteHeader(http.StatusBadRequest)
				return
			}
			got = string(content)
		})).ServeHTTP(answer, r)

		if answer.Code != test.status || got != test.want {
			t.Errorf("%s: got status %d and body %q, want %d and %q",
				test.name, answer.Code, got, test.status, test.want)
		}
	}
}
