package access_test

import (
	"errors"
	"regexp"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The address is reserved for documentation (RFC 5737), so no machine has it: a node that passes the
// check fails to bind it, and the test opens no port.
func TestNetworkAddressNeedsTLSOrInsecure(t *testing.T) {
	t.Parallel()
	const remote = "192.0.2.1:9490"
	local := clustertest.FreeAddresses(t, 1)[0]
	tls := writeSecrets(t, &skiff.TLS{}, secure.NewSecret())

	for _, test := range []struct {
		name, address string
		options       skiff.NetworkOptions
		wantRefusal   bool
	}{
		{name: "no setting", address: remote, wantRefusal: true},
		{
			name:        "a second listener",
			address:     local,
			options:     skiff.NetworkOptions{Listen: []string{local, remote}},
			wantRefusal: true,
		},
		{name: "Insecure", address: remote, options: skiff.NetworkOptions{Insecure: true}},
		{name: "a secret", address: remote, options: skiff.NetworkOptions{TLS: tls}},
		{name: "behind a local proxy", address: remote, options: skiff.NetworkOptions{Listen: []string{local}}},
	} {
		o := test.options
		node, err := skiff.New(test.address, skiff.Options{
			InMemory: true,
			Listen:   o.Listen,
			TLS:      o.TLS,
			Insecure: o.Insecure,
		})
		require.NoError(t, err)
		nodeErr := node.Start(t.Context())
		_ = node.Stop(t.Context())

		network, networkErr := skiff.NewNetwork(test.address, o)
		if networkErr == nil {
			require.NoError(t, network.Close())
		}

		for _, err := range []error{nodeErr, networkErr} {
			invalid, refused := errors.AsType[*skiff.OptionError](err)
			if refused != test.wantRefusal {
				t.Errorf("%s: got %v, want a refusal: %t", test.name, err, test.wantRefusal)
			}
			if refused && !regexp.MustCompile("SecretFile.*Insecure").MatchString(invalid.Reason) {
				t.Errorf("%s: got %v, want both ways on", test.name, err)
			}
		}
	}
}
