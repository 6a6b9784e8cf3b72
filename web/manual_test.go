package web_test

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/web"
)

func readManual(t *testing.T) string {
	page, err := os.ReadFile("../docs/http.md")
	require.NoError(t, err)
	return string(page)
}

// placeholders matches what differs between the page's examples and a real response.
var placeholders = regexp.MustCompile(`"(version|cursor|time)": ?(\d+|"[^"]*")`)

// wantExample checks a response against the first example on the page that begins with start.
func wantExample(t *testing.T, start, response string) {
	t.Helper()
	canonical := func(text string) string {
		var object map[string]any
		require.NoError(t, json.Unmarshal([]byte(placeholders.ReplaceAllString(text, `"$1": 0`)), &object))
		return fmt.Sprint(object)
	}

	example := regexp.MustCompile("`(" + regexp.QuoteMeta(start) + ".*?)`").FindStringSubmatch(readManual(t))
	if example == nil || canonical(example[1]) != canonical(response) {
		t.Errorf("the server sent %s, and the page has %q", response, example)
	}
}

func TestFormatsOfManual(t *testing.T) {
	t.Parallel()
	db := skifftest.New(t, 1).DB(0)
	url := serve(t, db, web.Options{})

	written, _ := call(t, "PUT", url+"/kv/a", "1")
	_, list := call(t, "GET", url+"/kv?prefix=", "")
	wantExample(t, `{"key": "a"`, list)

	var cursor string
	for commit, err := range db.Watch(clustertest.Context(t), nil) {
		require.NoError(t, err)
		cursor = string(commit.Cursor)
		break
	}
	lines := regexp.MustCompile(`\{"(if|op)": "\w+", "key": "[ab]".*?\}`).FindAllString(readManual(t), -1)
	txn := strings.Replace(strings.Join(lines, "\n"), "7", strings.Trim(written.Header.Get("ETag"), `"`), 1)
	if len(lines) != 6 {
		t.Fatalf("the page has %d lines of a transaction, want 6:\n%s", len(lines), txn)
	}

	_, result := call(t, "POST", url+"/txn", txn)
	wantExample(t, `{"applied": true, "version"`, result)

	next := events(t, url+"/watch", cursor)
	next() // repeats the cursor
	wantExample(t, `{"version"`, next().data)
}

func TestKindsOfErrors(t *testing.T) {
	t.Parallel()
	url := serve(t, skifftest.New(t, 1).DB(0), web.Options{Memory: 4 << 10})

	for _, test := range []struct {
		method, path, body, kind string
		headers                  []string
	}{
		{"GET", "/kv/flag", "", "not_found", nil},
		{"GET", "/lease/1", "", "not_found", nil},
		{"GET", "/v1/kv/flag", "", "unknown_path", nil},
		{"GET", "/kv?prefx=a", "", "bad_request", nil},
		{"GET", "/txn", "", "wrong_method", nil},
		{"PUT", "/kv/a?lease=1", "", "rejected", nil},
		{"PUT", "/kv/a", "", "conflict", []string{"If-Match", "*"}},
		{"PUT", "/kv/a", strings.Repeat("v", 2<<10), "too_large", nil},
		{"PUT", "/kv/a", "", "wrong_encoding", []string{"Content-Encoding", "br"}},
	} {
		response, body := call(t, test.method, url+test.path, test.body, test.headers...)
		row := fmt.Sprintf("| %d | `%s` |", response.StatusCode, test.kind)
		if !strings.Contains(body, `"kind":"`+test.kind+`"`) || !strings.Contains(readManual(t), row) {
			t.Errorf("%s %s: got %s; want the kind and the page's row %s", test.method, test.path, body, row)
		}
	}
}
