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
		{"", "the file is empty"},
		{"\ufeff \r\n", "the file is empty"},
		{"# Paris\n{}", "line 1: JSON has no comments"},
		{"{\n\"timeout\": \"5s\" // slow\n}", "line 2: JSON has no comments"},
		{"{\r\r/* none */}", "line 3: JSON has no comments"},
		{"{\r\n\"timeout\": \"5s\",\r\n}", "line 2: JSON allows no trailing comma"},
		{`{"nodes": ["a:1",]}`, "line 1: JSON allows no trailing comma"},
		{"nodes:\n  - a:1\n", "line 1: this is not JSON, and YAML"},
		{"---\ntimeout: 5s\n", "line 1: this is not JSON, and YAML"},
		{"[skiff]\ntimeout = \"5s\"\n", "line 1: this is not JSON"},
		{"SKIFF_NODES=a:1\n", "line 1: this is not JSON"},
		{"{\n'timeout': '5s'}", `line 2: unexpected "'": names and strings need`},
		{"{“timeout”: “5s”}", `line 1: unexpected "“": names and strings need`},
		{"{\n\"timeout\": \"5s\"\n\"output\": \"json\"}", "line 2: a comma or colon is missing"},
		{`{"tls_ca": "C:\certs\ca.pem"}`, "line 1: a backslash"},
		{"{\"timeout\": \"5s\n}", "line 1: a string is not closed"},
		{"{\n\"timeout\": \"5s\"\n", "line 2: the file ends too early"},
		{"{\n\n\"timeout\": 5\n}", `line 3: "timeout" needs a unit`},
		{"{\n\"node\": []}", `line 2: unknown field "node"`},
	} {
		require.NoError(t, os.WriteFile(file, []byte(test.content), 0o600))
		if _, err := ReadConfig(file); err == nil || !strings.Contains(err.Error(), file+": "+test.want) {
			t.Errorf("%q: %v, want %s", test.content, err, test.want)
		}
	}
}
