package sites_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

func TestPrefixFlagsOfStoredMirror(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "mirror", "add", "other", "--from", "127.0.0.1:1", "--prefix", "z")
	c.OK(t, "mirror", "add", "m", "--from", "127.0.0.1:1", "--hex-keys", "--prefix", "612a", "--exclude", "612a2c")
	c.OK(t, "mirror", "add", "m", "--rate", "1M") // keeps the stored prefixes

	var row struct {
		Into, Prefix string
		Exclude      []string
	}
	clitest.Unmarshal(t, c.OK(t, "mirror", "status", "--into", "a*", "-o", "jsonl"), &row)
	if row.Into != "a*" || row.Prefix != "a*" || strings.Join(row.Exclude, " ") != "a*," {
		t.Errorf("got %+v, want the prefixes that were given in hex", row)
	}

	c.OK(t, "mirror", "remove", "other")
	r := c.Run(t, "mirror", "add", "m", "--all-keys")
	if r.Code != 2 || !strings.Contains(r.Stderr, "--strip-prefix keeps") {
		t.Errorf("got %+v, want a usage error that suggests --strip-prefix", r)
	}
	c.OK(t, "mirror", "add", "m", "--all-keys", "--strip-prefix")
	clitest.Unmarshal(t, c.OK(t, "mirror", "status", "--strip-prefix", "-o", "jsonl"), &row)
	if row.Into != "" || row.Prefix != "" {
		t.Errorf("got %+v, want empty prefixes", row)
	}
}

func TestPrefixFlagsOfLink(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, step := range []struct{ flags, want string }{
		{"--hex-keys --prefix 612a", "a*"},
		{"--resolve counters", "a*"},
		{"--all-keys", ""},
	} {
		c.OK(t, strings.Fields("link add paris 127.0.0.1:1 "+step.flags)...)
		var row struct{ Prefix string }
		clitest.Unmarshal(t, c.OK(t, "link", "status", "-o", "jsonl"), &row)
		if row.Prefix != step.want {
			t.Errorf("after %s, the prefix is %q, want %q", step.flags, row.Prefix, step.want)
		}
	}

	for _, command := range []string{"link add paris", "link plan"} {
		if r := c.Run(t, strings.Fields(command+" 127.0.0.1:1 --prefix a --prefix b")...); r.Code != 2 {
			t.Errorf("%s with two prefixes: got %+v, want a usage error", command, r)
		}
	}
}

func TestStatusKeepsBinaryPrefixes(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, strings.Fields("link add paris 127.0.0.1:1 --hex-keys --prefix fd")...)
	c.OK(t, strings.Fields("mirror add m --from 127.0.0.1:1 --hex-keys --prefix ff --into fe --exclude ff01")...)
	dir := t.TempDir()
	c.OK(t, "outbox", "put", "--dir", dir, "--hex-keys", "--prefix", "fc", "event")
	c.OK(t, "outbox", "flush", "--dir", dir) // put delivers for only a second

	for command, want := range map[string]string{
		"link status -o jsonl":   `"name":"paris","prefix_b64":"/Q==",`,
		"mirror status -o jsonl": `{"into_b64":"/g==","prefix_b64":"/w==","exclude_b64":["/wE="],`,
		"outbox status -o jsonl": `{"prefix_b64":"/A==",`,
		"link status":            `"\xfd"`,
		"mirror status":          `["\xff\x01"]`,
		"outbox status":          `"\xfc"`,
	} {
		if got := c.OK(t, strings.Fields(command)...); !strings.Contains(got, want) {
			t.Errorf("%s prints %s, want text with %s", command, got, want)
		}
	}
}
