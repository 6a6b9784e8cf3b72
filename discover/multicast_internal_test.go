package discover

import (
	"net"
	"slices"
	"testing"

	"github.com/miekg/dns"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// addressesFor returns what a machine in subnet dials for a name, after a response with the records.
// The machine has a bridge at 172.17.0.1.
func addressesFor(t *testing.T, name, subnet string, records ...string) []string {
	t.Helper()
	response := new(dns.Msg)
	for _, text := range records {
		record, err := dns.NewRR(text)
		require.NoError(t, err)
		response.Answer = append(response.Answer, record)
	}
	_, link, err := net.ParseCIDR(subnet)
	require.NoError(t, err)

	m := multicast{name: name}
	return m.addressesOf(m.endpointsIn(response, []*net.IPNet{link}, []net.IP{net.IPv4(172, 17, 0, 1)}))
}

// Avahi describes all services of its machine in one response. Each name has its own port and host.
func TestResponseWithSeveralInstances(t *testing.T) {
	for name, want := range map[string][]string{"shop": {"10.0.0.1:9490"}, "staging": {"10.0.0.1:9491"}, "other": nil} {
		got := addressesFor(t, name, "10.0.0.0/24",
			`one._skiff._tcp.local. TXT "name=shop"`,
			`One._skiff._tcp.local. SRV 0 0 9490 DB.local.`,
			`two._skiff._tcp.local. TXT "name=staging"`,
			`two._skiff._tcp.local. SRV 0 0 9491 db.local.`,
			`db.local. A 10.0.0.1`,
			`db.local. A 172.17.0.1`,
			`printer.local. A 10.0.0.2`,
		)
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

// A node's other addresses are omitted only for a machine that needs no route to its own.
func TestOwnAddressIsPreferredOnItsLink(t *testing.T) {
	all := []string{"10.0.0.1:9490", "10.0.1.1:9490"}
	for _, test := range []struct {
		name, text, subnet string
		want               []string
	}{
		{name: "in the node's subnet", text: "ip=10.0.0.1", subnet: "10.0.0.0/24", want: all[:1]},
		{name: "in its second network", text: "ip=10.0.0.1", subnet: "10.0.1.0/24", want: all},
		{name: "its machine has lost that address", text: "ip=10.0.0.9", subnet: "10.0.0.0/24", want: all},
		{name: "it has a host name", subnet: "10.0.0.0/24", want: all},
	} {
		got := addressesFor(t, "shop", test.subnet,
			`one._skiff._tcp.local. TXT "name=shop" "`+test.text+`"`,
			`one._skiff._tcp.local. SRV 0 0 9490 db.local.`,
			`db.local. A 10.0.0.1`,
			`db.local. A 10.0.1.1`,
		)
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}
