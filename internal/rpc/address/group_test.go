package address

import (
	"strings"
	"testing"
)

func TestGroups(t *testing.T) {
	for _, test := range []struct{ in, canonical, port, group, short string }{
		{
			"10.0.0.1:9163/customers", "/ip4/10.0.0.1/tcp/9163/http-path/customers",
			"/ip4/10.0.0.1/tcp/9163", "customers", "10.0.0.1:9163/customers",
		},
		{"[::1]:1/a", "/ip6/::1/tcp/1/http-path/a", "/ip6/::1/tcp/1", "a", "[::1]:1/a"},
		{"DB.example:1/0._-", "/dns/db.example/tcp/1/http-path/0._-", "/dns/db.example/tcp/1", "0._-", "db.example:1/0._-"},
		{"/ip4/10.0.0.1/tcp/1/http-path/a", "/ip4/10.0.0.1/tcp/1/http-path/a", "/ip4/10.0.0.1/tcp/1", "a", "10.0.0.1:1/a"},
		{"10.0.0.1:1", "/ip4/10.0.0.1/tcp/1", "/ip4/10.0.0.1/tcp/1", "", "10.0.0.1:1"},
		{"/unix/run/http-path/a", "/unix/run/http-path/a", "/unix/run/http-path/a", "", "/run/http-path/a"}, // an ordinary socket path
	} {
		got, err := Canonical(test.in)
		if err != nil || got != test.canonical {
			t.Errorf("Canonical(%q) = %q, %v; want %q", test.in, got, err, test.canonical)
			continue
		}
		if port, group := SplitGroup(got); port != test.port || group != test.group || WithGroup(port, group) != got {
			t.Errorf("SplitGroup(%q) = %q, %q; want %q, %q, which WithGroup joins again",
				got, port, group, test.port, test.group)
		}
		if short := Short(got); short != test.short {
			t.Errorf("Short(%q) = %q, want %q", got, short, test.short)
		}
	}
}

func TestInvalidGroups(t *testing.T) {
	for _, in := range []string{
		"a:1/", "a:1/B", "a:1/-a", "a:1/a/b", "a:1/a b", "a:1/ä", "a:1/a%2fb", "a:1/" + strings.Repeat("a", 64),
		"/dns/a/tcp/1/http-path/B", "/dns/a/tcp/1/http-path/a%2Fb", "/dns/a/tcp/1/http-path/a/http-path/b", "/dns/a/http-path/b",
	} {
		if got, err := Canonical(in); err == nil {
			t.Errorf("Canonical(%q) = %q, want an error", in, got)
		}
	}
}

func TestWithPort(t *testing.T) {
	for in, want := range map[string]string{
		"10.0.0.1": "10.0.0.1:9163", "::1": "[::1]:9163", "[::1]": "[::1]:9163", "db.example": "db.example:9163",
		"/dns/a": "/dns/a/tcp/9163", "10.0.0.1:1": "10.0.0.1:1", "/dns/a/tcp/1": "/dns/a/tcp/1", "/unix/a": "/unix/a", "": "",
	} {
		if got := WithPort(in, "9163"); got != want {
			t.Errorf("WithPort(%q) = %q, want %q", in, got, want)
		}
	}
}
