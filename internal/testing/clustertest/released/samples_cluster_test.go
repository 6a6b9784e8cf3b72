package released_test

import (
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The access token of a role with the create permission can add keys, and do nothing else.
func checkCreatePermission(t *testing.T, s *sample) {
	ctx, authority := clustertest.Context(t), clustertest.NewAuthority(t)
	certificate := authority.Files(authority.Member([]string{"127.0.0.1"}, 24*time.Hour))
	node := ready(t, s.launch(t, "node", skiff.Options{TLS: certificate}))

	sensor, err := skiff.Dial(ctx, []string{node.Address()}, skiff.DialOptions{
		Transport: s.network.Host("sensor"),
		TLS:       &skiff.TLS{CAFile: authority.CaFile},
		Token:     fact[string](t, s, "token"),
	})
	require.NoError(t, err)
	defer func() { require.NoError(t, sensor.Close()) }()

	_, err = sensor.PutIfAbsent(ctx, []byte("event/2"), []byte("new"))
	require.NoError(t, err)

	_, err = sensor.PutIfAbsent(ctx, []byte("other"), nil)
	wantError(t, "create a key outside the prefix", err, skiff.ErrDenied)
	_, err = sensor.Get([]byte("event/1"), nil)
	wantError(t, "read", err, skiff.ErrDenied)
	wantError(t, "overwrite", sensor.Put([]byte("event/1"), nil, nil), skiff.ErrDenied)
	wantError(t, "delete", sensor.Delete([]byte("event/1"), nil), skiff.ErrDenied)
	clustertest.WantPairs(t, node.DB(), nil, "event/1=old", "event/2=new")
}

// The secret still derives the same CA, so the role's token and certificate connect. Both have only
// the role's permissions, although there is no admin.
func checkSecret(t *testing.T, s *sample) {
	node := ready(t, s.launch(t, "node", skiff.Options{TLS: &skiff.TLS{SecretFile: s.path("secret")}}))
	certificate := &skiff.TLS{
		CAFile:   s.path("certificates/secret-ca.pem"),
		CertFile: s.path("certificates/shop.pem"),
		KeyFile:  s.path("certificates/shop-key.pem"),
	}

	for name, o := range map[string]skiff.DialOptions{
		"token":       {Token: fact[string](t, s, "token")},
		"certificate": {TLS: certificate},
	} {
		o.Transport = s.network.Host(name)
		shop, err := skiff.Dial(clustertest.Context(t), []string{node.Address()}, o)
		require.NoError(t, err)

		clustertest.MustPut(t, shop, "order/"+name, "new")
		wantError(t, "put outside the prefix with the "+name, shop.Put([]byte("other"), nil, nil), skiff.ErrDenied)
		require.NoError(t, shop.Close())
	}

	clustertest.WantPairs(t, node.DB(), nil, "order/1=old", "order/certificate=new", "order/token=new")
}

// Two groups share a port again, and a client reaches each one's own data.
func checkGroups(t *testing.T, s *sample) {
	o := skiff.NetworkOptions{Transport: s.transport(t, "machine")}
	network, err := skiff.NewNetwork(fact[string](t, s, "machine"), o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, network.Close()) })

	for _, group := range []string{"orders", "users"} {
		ready(t, launchNode(t, network.Address(group), skiff.Options{Dir: s.path(group), Network: network}))

		client, err := skiff.Dial(clustertest.Context(t), []string{fact[string](t, s, group)},
			skiff.DialOptions{Transport: s.network.Host("client")})
		require.NoError(t, err)
		clustertest.MustPut(t, client, "new", "v")
		clustertest.WantPairs(t, client, nil, "group="+group, "new=v")
		require.NoError(t, client.Close())
	}
}

// A pending voter is promoted when the missing voter is back. It starts without Options.Join, so
// only the cluster's record says that it is not a read replica.
func checkPendingVoter(t *testing.T, s *sample) {
	first := s.launch(t, "first", skiff.Options{})
	s.launch(t, "second", skiff.Options{})
	pending := ready(t, s.launch(t, "pending", skiff.Options{}))
	isVoter := func() bool {
		return slices.Contains(first.Stats().Peers, skiff.Member{Address: pending.Address(), Voter: true})
	}
	wantEqual(t, "the node votes while a voter is down", isVoter(), false)

	s.start(t, "third")
	clustertest.Until(t, "the pending voter is promoted", isVoter)
}
