package discover_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// An SRV record with the target "." says that there is no service (RFC 2782), and is no address.
func TestSRV(t *testing.T) {
	targets := map[string]string{"consul.test.": "db-1.node.dc1.consul.", "none.test.": "."}
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		answer := new(dns.Msg).SetReply(q)
		name := q.Question[0].Name
		header := dns.RR_Header{Name: name, Rrtype: dns.TypeSRV, Class: dns.ClassINET}
		answer.Answer = append(answer.Answer, &dns.SRV{Hdr: header, Port: 9490, Target: targets[name]})
		if err := w.WriteMsg(answer); err != nil {
			t.Error(err)
		}
	})}

	ended := make(chan error)
	go func() { ended <- server.ActivateAndServe() }()
	defer func() {
		conn.Close()
		<-ended
	}()

	system := net.DefaultResolver
	defer func() { net.DefaultResolver = system }()
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", conn.LocalAddr().String())
	}}

	for name, test := range map[string]struct {
		want []string
		err  string
	}{
		"consul.test.": {want: []string{"db-1.node.dc1.consul:9490"}},
		"none.test.":   {err: "offers no service"},
	} {
		d, err := discover.From("srv:" + name)
		require.NoError(t, err)
		got, err := d.Discover(t.Context())
		if !slices.Equal(got, test.want) || (err == nil) != (test.err == "") ||
			err != nil && !strings.Contains(err.Error(), test.err) {
			t.Errorf("%s: unexpected addresses %q or error %v", name, got, err)
		}
	}
}
