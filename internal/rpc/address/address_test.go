package address

import (
	"strings"
	"testing"
)

func TestCanonical(t *testing.T) {
	for _, test := range []struct{ in, want string }{
		{"/ip4/127.0.0.1/tcp/9490", "/ip4/127.0.0.1/tcp/9490"},
		{"/ip4/127.0.0.1/tcp/9490/", "/ip4/127.0.0.1/tcp/9490"},
		{"/ip4/127.0.0.1/tcp/09490", "/ip4/127.0.0.1/tcp/9490"},
		{"/ip4/::ffff:10.0.0.1/tcp/1", "/ip4/10.0.0.1/tcp/1"},
		{"/ip6/2001:DB8:0:0::1/tcp/9490", "/ip6/2001:db8::1/tcp/9490"},
		{"/dns/Example.COM/tcp/443", "/dns/example.com/tcp/443"},
		{"/dns4/db-1.Example.com./tcp/9490", "/dns4/db-1.example.com./tcp/9490"},
		{"/dns6/my_host/tcp/9490", "/dns6/my_host/tcp/9490"},
		{"127.0.0.1:9490", "/ip4/127.0.0.1/tcp/9490"},
		{"127.0.0.1:09490", "/ip4/127.0.0.1/tcp/9490"},
		{"[::1]:9490", "/ip6/::1/tcp/9490"},
		{"[::ffff:10.0.0.1]:1", "/ip4/10.0.0.1/tcp/1"},
		{"localhost:9490", "/dns/localhost/tcp/9490"},
		{"DB-1.Example.com:9490", "/dns/db-1.example.com/tcp/9490"},
		{"/unix/run/skiff/A.sock", "/unix/run/skiff/A.sock"},
		{"/unix/run//skiff/./a.sock/", "/unix/run/skiff/a.sock"},
		{"/unix/run/skiff/../tcp/1", "/unix/run/tcp/1"},
	} {
		got, err := Canonical(test.in)
		if err != nil || got != test.want {
			t.Errorf("Canonical(%q) = %q, %v; want %q", test.in, got, err, test.want)
		}
	}
}

func TestCanonicalRefuses(t *testing.T) {
	for _, test := range []struct{ in, reason string }{
		{"", "missing port"},
		{"/", "empty multiaddr"},
		{"127.0.0.1", "missing port"},
		{"localhost", "missing port"},
		{"::1:9490", "too many colons"},
		{"http://localhost:9490", "too many colons"},
		{"localhost:http", "not a port"},
		{"localhost:65536", "not a port"},
		{"dns:db.example:9490", "source of addresses"},
		{"file:nodes.txt", "source of addresses"},
		{"localhost:-1", "not a port"},
		{"localhost:0", "port 0"},
		{":9490", "every interface"},
		{"0.0.0.0:9490", "every interface"},
		{"[::]:9490", "every interface"},
		{"[fe80::1%eth0]:9490", "zone"},
		{"10.0.0.256:9490", "neither an IP address nor a name"},
		{"10.0.0:9490", "neither an IP address nor a name"},
		{"a b:9490", "not a host name"},
		{"a/tcp/1:9490", "not a host name"},
		{"/ip4/localhost/tcp/9490", "ip4"},
		{"/ip4/127.0.0.1", "unsupported address form"},
		{"/ip4/127.0.0.1/udp/9490", "unsupported address form"},
		{"/ip4/127.0.0.1/tcp/9490/ws", "unsupported address form"},
		{"/ip4/127.0.0.1/tcp/65536", "port"},
		{"/ip4/127.0.0.1/tcp/0", "port 0"},
		{"/ip4/0.0.0.0/tcp/9490", "every interface"},
		{"/ip6/::/tcp/9490", "every interface"},
		{"/ip6/::ffff:10.0.0.1/tcp/1", "write /ip4/10.0.0.1"},
		{"/ip6zone/eth0/ip6/fe80::1/tcp/1", "unsupported address form"},
		{"/tcp/9490", "unsupported address form"},
		{"/dns4/a b/tcp/1", "not a host name"},
		{"/dns4/host:80/tcp/1", "not a host name"},
		{"/dns4/a..b/tcp/1", "not a host name"},
		{"/dns4/./tcp/1", "not a host name"},
		{"/dns4/bücher.example/tcp/1", "not a host name"},
		{"/dns4/" + strings.Repeat("a", 64) + "/tcp/1", "not a host name"},
		{"/dns4/" + strings.Repeat("a.", 127) + "/tcp/1", "254 characters"},
		{"/unix", "unexpected end"},
		{"/unix/.", "no path"},
		{"/unix/a\x00b", "not printable"},
		{"/unix/a\xffb", "not printable"},
		{"/unix/" + strings.Repeat("a", maxUnixPath), "bytes"},
	} {
		got, err := Canonical(test.in)
		if err == nil || !strings.Contains(err.Error(), test.reason) {
			t.Errorf("Canonical(%q) = %q, %v; want an error about %q", test.in, got, err, test.reason)
		}
	}
}

func TestErrorShowsWhatIsAccepted(t *testing.T) {
	for _, in := range []string{"localhost", "/ip4/127.0.0.1/udp/1", "/ip4/localhost/tcp/1", "", "9490"} {
		_, err := Parse(in)
		if err == nil || !strings.Contains(err.Error(), "such as 127.0.0.1:9490") ||
			!strings.Contains(err.Error(), "such as /ip4/127.0.0.1/tcp/9490") {
			t.Errorf("Parse(%q): %v; want an example in it", in, err)
		}
	}
}

// A listen address need not be dialable.
func TestParseAllowsListenAddresses(t *testing.T) {
	for _, in := range []string{"/ip4/127.0.0.1/tcp/0", "/ip4/0.0.0.0/tcp/9490", "/ip6/::/tcp/0"} {
		m, err := Parse(in)
		if err != nil || m.String() != in {
			t.Errorf("Parse(%q) = %v, %v; want it unchanged", in, m, err)
		}
	}
}

func TestShort(t *testing.T) {
	for in, want := range map[string]string{
		"/ip4/127.0.0.1/tcp/9490": "127.0.0.1:9490", "/ip6/::1/tcp/9490": "[::1]:9490",
		"/dns/a.example/tcp/1": "a.example:1", "/unix/run/a.sock": "/run/a.sock", "nonsense": "nonsense",
	} {
		if got := Short(in); got != want {
			t.Errorf("Short(%q) = %q, want %q", in, got, want)
		}
	}
}

func TestArgument(t *testing.T) {
	for in, want := range map[string]string{
		"/ip4/127.0.0.1/tcp/9490":             "127.0.0.1:9490",
		"/ip6/::1/tcp/9490":                   "[::1]:9490",
		"/dns/a.example/tcp/1/http-path/jobs": "a.example:1/jobs",
		"/dns4/a.example/tcp/1":               "/dns4/a.example/tcp/1",
		"/dns6/a.example/tcp/1":               "/dns6/a.example/tcp/1",
		"/unix/run/a.sock":                    "/unix/run/a.sock",
	} {
		got := Argument(in)
		if parsed, err := Canonical(got); got != want || parsed != in {
			t.Errorf("Argument(%q) = %q, which parses as %q, %v; want %q", in, got, parsed, err, want)
		}
	}
}

func FuzzCanonical(f *testing.F) {
	for _, seed := range []string{
		"/ip4/127.0.0.1/tcp/9490", "/ip6/2001:DB8::1/tcp/1", "/ip6/::ffff:1.2.3.4/tcp/1",
		"127.0.0.1:9490", "[::1]:1", "Example.com:01", "a:1/b",
		"/dns/Example.com/tcp/1", "/dns4/a/tcp/01", "/unix/run//a/../b", "/unix/A\x00", "/p2p/x", "/",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		first, err := Canonical(s)
		if err != nil {
			return
		}
		again, err := Canonical(first)
		if err != nil || again != first {
			t.Fatalf("Canonical(%q) = %q, but of that it is %q, %v", s, first, again, err)
		}
	})
}
