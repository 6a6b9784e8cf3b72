package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestConfigErrorsNameCauseAndLine(t *testing.T) {
	file := filepath.Join(t.TempDir(), "skiff.json")
	for _, test := range []struct{ content, want string }{
		{"", "unexpected EOF"},
		{"# Paris\n{}", "line 1, column 1: invalid character '#'"},
		{"nodes:\n  - a:1\n", "want one JSON object"},
		{"null", "not an object"},
		{"{\"tls_ca\": \"K\xf6ln.pem\"}", "not valid UTF-8"},
		{"{\n\"timeout\": \"5s\"\n\"output\": \"json\"}", "line 3"},
		{`{"tls_ca": "C:\certs\ca.pem"}`, "invalid literal"},
		{`{"timeout": 5}`, `"timeout" has a JSON number in place of a string`},
		{`{"node": []}`, `unknown field "node"`},
		{`{} {}`, "after top-level value"},
	} {
		require.NoError(t, os.WriteFile(file, []byte(test.content), 0o600))
		if _, err := ReadConfig(file); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%q: %v, want %s", test.content, err, test.want)
		}
	}
}

func TestConfigWithComments(t *testing.T) {
	file := filepath.Join(t.TempDir(), "skiff.json")
	content := "// Paris\r\n{\r\n\"tls_ca\": \"a//b\", /* slow */ \"timeout\": \"5s\",\r\n} // end"
	require.NoError(t, os.WriteFile(file, []byte(content), 0o600))

	if got, err := ReadConfig(file); err != nil || got.TLSCA != "a//b" || got.Timeout != "5s" {
		t.Errorf("got %+v, %v; want a//b and 5s", got, err)
	}
}
