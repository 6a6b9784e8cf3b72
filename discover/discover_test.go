package discover_test

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestFrom(t *testing.T) {
	for source, want := range map[string]string{
		"dns:db.example:9490":           "",
		"dns:10.0.0.1:9490":             "",
		"dns:db.example:9163/customers": "",
		"srv:_skiff._tcp.example":       "",
		"file:/etc/skiff/nodes":         "",
		"file:nodes.txt":                "",
		"mdns:shop":                     "",
		"mdns:shop/orders":              "",

		"10.0.0.1:9490":           "not a discovery source",
		"dns:9490":                "not a discovery source",
		"mdns:9490/orders":        "not a discovery source",
		"":                        "not a discovery source",
		"http://example":          "not a discovery source",
		"file:":                   "not a discovery source",
		"dns:db.example":          "missing port",
		"dns:db.example:http":     "not a port",
		"dns:db.example:9163/A B": "not the name of a group",
		"mdns:a shop":             "cannot be announced",
	} {
		d, err := discover.From(source)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) ||
			(d == nil) != (err != nil) {
			t.Errorf("%q: %v, %v; want %q", source, d, err, want)
		}
	}
}

// The file source accepts the formats in which editors save text.
func TestFileAfterChdir(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("nodes", []byte("10.0.0.1:9490"), 0o600))
	source, err := discover.From("file:nodes")
	require.NoError(t, err)
	for range 2 {
		_, err := source.Discover(t.Context())
		require.NoError(t, err)
		t.Chdir(t.TempDir())
	}
}

func TestFile(t *testing.T) {
	addresses := []string{"10.0.0.1:9490", "db-2.example:9490"}
	in16 := func(s string) string {
		var b []byte
		for _, u := range utf16.Encode([]rune(s)) {
			b = binary.LittleEndian.AppendUint16(b, u)
		}
		return string(b)
	}
	for name, test := range map[string]struct {
		content string
		want    []string
		err     string
	}{
		"lines":               {"10.0.0.1:9490\ndb-2.example:9490\n", addresses, ""},
		"as Windows saves it": {"\ufeff10.0.0.1:9490\r\ndb-2.example:9490", addresses, ""},
		"commas and spaces":   {" 10.0.0.1:9490, ,db-2.example:9490,\n\n", addresses, ""},
		"comments": {
			"# the cluster\n10.0.0.1:9490\n #db-9.example:9490\ndb-2.example:9490\n", addresses, "",
		},
		"comments after addresses": {
			"10.0.0.1:9490 # was 10.0.0.9:9490\r\ndb-2.example:9490\t#Paris", addresses, "",
		},
		"comments without a space": {
			"10.0.0.1:9490# was 10.0.0.9:9490\ndb-2.example:9490,#was db-9.example:9490", addresses, "",
		},
		"a socket's path": {"/unix/run/db#1/skiff # was /unix/run/skiff\n", []string{"/unix/run/db#1/skiff"}, ""},

		"nothing":              {"\n", nil, ""},
		"as PowerShell writes": {in16("\ufeff10.0.0.1:9490\r\n"), nil, "UTF-16"},
	} {
		path := filepath.Join(t.TempDir(), "nodes")
		require.NoError(t, os.WriteFile(path, []byte(test.content), 0o600))
		d, err := discover.From("file:" + path)
		require.NoError(t, err)

		got, err := d.Discover(t.Context())
		if !slices.Equal(got, test.want) || (err == nil) != (test.err == "") ||
			err != nil && !strings.Contains(err.Error(), test.err) {
			t.Errorf("%s: unexpected addresses %q or error %v", name, got, err)
		}
	}

	missing, err := discover.From("file:" + filepath.Join(t.TempDir(), "none"))
	if err == nil {
		_, err = missing.Discover(t.Context())
	}
	if !os.IsNotExist(err) {
		t.Errorf("got %v, want an error for a missing file", err)
	}
}

func TestDNS(t *testing.T) {
	d, err := discover.From("dns:127.0.0.1:9490/orders")
	require.NoError(t, err)
	if got, err := d.Discover(t.Context()); err != nil || !slices.Equal(got, []string{"127.0.0.1:9490/orders"}) {
		t.Errorf("got %q, %v, want 127.0.0.1:9490/orders", got, err)
	}
}

// Sources that find IP addresses need a name that all certificates have, and multicast needs certificates.
func TestSourcesCheckTLS(t *testing.T) {
	named := &skiff.TLS{CAFile: "ca", CertFile: "c", KeyFile: "k", MemberName: "shop"}
	unnamed := *named
	unnamed.MemberName = ""

	for source, want := range map[string][3]string{ // with a name, without one, and without TLS
		"dns:db.example:9490": {"", "--tls-member-name", ""},
		"mdns:shop":           {"", "--tls-member-name", "needs TLS"},
		"srv:skiff.example":   {"", "", ""},
		"file:nodes":          {"", "", ""},
	} {
		d, err := discover.From(source)
		require.NoError(t, err)
		for i, tls := range []*skiff.TLS{named, &unnamed, nil} {
			_, err := skiff.New("10.0.0.1:9490", skiff.Options{InMemory: true, TLS: tls, Discover: d})
			if (err == nil) != (want[i] == "") || err != nil && !strings.Contains(err.Error(), want[i]) {
				t.Errorf("%s: %v, want %q", source, err, want[i])
			}
		}
	}
}

func TestAnnounceChecksNames(t *testing.T) {
	for _, test := range [][2]string{{"a shop", "10.0.0.1:9490"}, {"shop", "10.0.0.1"}, {"shop", "/unix/run/skiff"}} {
		if err := discover.Announce(t.Context(), test[0], test[1]); err == nil {
			t.Errorf("Announce(%q) succeeded, want an error", test)
		}
	}
}
