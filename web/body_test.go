package web_test

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/web"
)

func gzipped(t *testing.T, content string) string {
	t.Helper()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := io.WriteString(w, content)
	require.NoError(t, err)
	require.NoError(t, w.Close())
	return packed.String()
}

// A compressed body is stored decompressed, and the limits apply to that size. A truncated body is
// not stored.
func TestCompressedBodies(t *testing.T) {
	testmode.OnlyFull(t)
	const most = 256 << 10
	url := serve(t, clustertest.New(t, 1, clustertest.InMemory).Node(0).DB(), web.Options{Memory: 4 * most})

	random := make([]byte, most)
	_, _ = rand.Read(random) // never fails
	text, event := strings.Repeat("21 °C\n", 1000), `{"key":"k","value":"from a transaction"}`
	packed := gzipped(t, text)

	for _, test := range []struct {
		name, method, path, coding, body string
		status                           int
		want                             string // the value of the key k afterwards
	}{
		{"a value", "PUT", "/kv/k", "gzip", packed, 204, text},
		{"as old clients name it", "PUT", "/kv/k", "X-Gzip", gzipped(t, "v"), 204, "v"},
		{"a transaction", "POST", "/txn", "gzip", gzipped(t, event), 200, "from a transaction"},
		{"as large as may be", "PUT", "/kv/k", "gzip", gzipped(t, string(random)), 204, string(random)},
		{"nothing", "PUT", "/kv/k", "gzip", gzipped(t, ""), 204, ""},
		{"a character set", "PUT", "/kv/k", "utf-8", "plain", 204, "plain"},
		{"not compressed", "PUT", "/kv/k", "identity", "v", 204, "v"},
		{"too large", "PUT", "/kv/k", "gzip", gzipped(t, strings.Repeat("x", most+1)), 413, "v"},
		{"broken off", "PUT", "/kv/k", "gzip", packed[:len(packed)-1], 400, "v"},
		{"damaged", "PUT", "/kv/k", "gzip", packed[:len(packed)-8] + "damaged.", 400, "v"},
		{"not what it says", "PUT", "/kv/k", "gzip", text, 400, "v"},
		{"another encoding", "PUT", "/kv/k", "br", packed, 415, "v"},
		{"two encodings", "PUT", "/kv/k", "gzip, gzip", packed, 415, "v"},
	} {
		if answer, got := call(
			t, test.method, url+test.path, test.body, "Content-Encoding", test.coding,
		); answer.StatusCode != test.status {
			t.Errorf("%s: unexpected response %d %s", test.name, answer.StatusCode, got)
		}
		if _, got := call(t, "GET", url+"/kv/k", ""); got != test.want {
			t.Errorf("%s: the key has %d bytes: %.100q, want %d bytes: %.100q",
				test.name, len(got), got, len(test.want), test.want)
		}
	}
}

// Each appended value gets a key that is greater than all earlier keys.
func TestAppend(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		url, last := serve(t, db, web.Options{}), "event/"
		for _, value := range []string{"1", "2", "3"} {
			answer, body := call(t, "POST", url+"/kv?prefix=event/", value)
			var created struct{ Key string }
			if err := json.Unmarshal([]byte(body), &created); err != nil || answer.StatusCode != http.StatusCreated {
				t.Fatalf("got %d %s, want status 201", answer.StatusCode, body)
			}
			if _, got := call(t, "GET", url+"/kv/"+created.Key, ""); got != value || created.Key <= last ||
				!strings.HasPrefix(created.Key, "event/") {
				t.Errorf("%s after %s has %q, want %q", created.Key, last, got, value)
			}
			last = created.Key
		}
	})
}
