package console

import (
	"slices"
	"strings"
	"testing"
)

func TestShortNames(t *testing.T) {
	if got := shorten(nil); len(got) != 0 {
		t.Errorf("shorten(nil) = %q, want empty", got)
	}

	long := "skiff-orders-production-eu-central-1"
	for _, test := range []struct{ names, short string }{
		{"db-1.example:9490", "db-1"},
		{"db-1.example:9490 db-2.example:9490", "db-1 db-2"},
		{"127.0.0.1:9490 127.0.0.1:9491", ":9490 :9491"},
		{"192.168.100.1:9490 192.168.100.2:9490", "192.168.100.1 192.168.100.2"},
		{"[fd00::1]:9490 [fd00::2]:9490", "[fd00::1] [fd00::2]"},
		{long + "a-0.orders.internal:9490 " + long + "b-1.orders.internal:9490", "1a-0 1b-1"},
		{"orders-production-0.orders:9490 orders-production-1.orders:9490", "orders-production-0 orders-production-1"},
		{"a.example:9490/customers b.example:9490/customers", "a b"},
		{"/run/skiff/a.sock /run/skiff/b.sock", "/run/skiff/a.sock /run/skiff/b.sock"},
		{"a:1 a:1 a:1", "a:1 a:1 a:1"},
		{"a bb ab", "a bb ab"},
		{"db.a.example:1 db.b.example:1", "db.a.example db.b.example"},
		{
			"machine-of-the-office-north-on-the-second-floor:1 machine-of-the-office-south-on-the-second-floor:1",
			"north-on-the-second-floor south-on-the-second-floor",
		},
		{"", ""},
	} {
		names := strings.Split(test.names, " ")
		var short []string
		for i, parts := range shorten(names) {
			if strings.Join(parts[:], "") != names[i] {
				t.Errorf("the parts of %q do not add up to it: %q", names[i], parts)
			}
			short = append(short, parts[1])
		}
		if want := strings.Split(test.short, " "); !slices.Equal(short, want) {
			t.Errorf("%q: %q, want %q", names, short, want)
		}
	}
}

func TestAddressesAsPeopleWriteThem(t *testing.T) {
	for address, want := range map[string]string{
		"/ip4/127.0.0.1/tcp/9490":             "127.0.0.1:9490",
		"/ip6/::1/tcp/9490":                   "[::1]:9490",
		"/dns/db-1.example/tcp/9490":          "db-1.example:9490",
		"/dns/a/tcp/9163/http-path/customers": "a:9163/customers",
		"/unix/run/skiff.sock":                "/run/skiff.sock",
		"whatever":                            "whatever",
	} {
		if got := hostPort(address); got != want {
			t.Errorf("%s: %s, want %s", address, got, want)
		}
	}
}
