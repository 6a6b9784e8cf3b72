package sites_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestLink(t *testing.T) {
	t.Parallel()
	here, there := clitest.StartNodes(t, 1)[0].Address(), clitest.StartNodes(t, 1)[0].Address()
	a, b := clitest.On(here), clitest.On(there)
	a.OK(t, "put", "a", "1")
	a.OK(t, "put", "both", "1")
	b.OK(t, "put", "both", "2")

	if got := a.OK(t, "link", "plan", there); !strings.Contains(got, "only here: 1 keys") ||
		!strings.Contains(got, "other values: 1 keys") {
		t.Errorf("plan prints %q, want text with 'only here: 1 keys' and 'other values: 1 keys'", got)
	}

	a.OK(t, "link", "add", "paris", there)
	if r := a.Run(t, "link", "sync", "paris"); r.Code != 1 || !strings.Contains(r.Stderr, "use 'skiff link add NAME ADDRESS --accept'") {
		t.Errorf("the first sync: got %+v, want exit code 1 with the advice to use --accept", r)
	}

	a.OK(t, "link", "add", "paris", there, "--accept", "--resolve", "greatest")
	a.OK(t, "link", "sync", "paris")
	if got := b.OK(t, "scan"); got != "a\t1\nboth\t2\n" {
		t.Errorf("the partner has %q, want a=1 and both=2", got)
	}
	if got := a.OK(t, "link", "conflicts"); !strings.Contains(got, `"both"	lost "1"`) {
		t.Errorf("conflicts prints %q, want the losing value 1 of the key both", got)
	}

	a.OK(t, "link", "pause", "paris")
	if got := a.OK(t, "link", "status"); !strings.Contains(got, "paris") || !strings.Contains(got, "paused") {
		t.Errorf("status prints %q, want text with 'paris' and 'paused'", got)
	}

	a.OK(t, "link", "resume", "paris")
	a.OK(t, "link", "add", "paris", there)
	if got := a.OK(t, "link", "status"); !strings.Contains(got, "greatest") || strings.Contains(got, "paused") {
		t.Errorf("status prints %q, want text with 'greatest' and without 'paused'", got)
	}

	a.OK(t, "link", "renew")
	a.OK(t, "link", "sync", "paris")

	a.OK(t, "link", "remove", "paris")
	if r := a.Run(t, "link", "sync", "paris"); r.Code != 3 {
		t.Errorf("a partner that was removed: got %+v, want exit code 3", r)
	}
}

// After a removed link, linking deletes a key in the partner that was deleted here.
func TestPlanCountsDeletions(t *testing.T) {
	t.Parallel()
	here, there := clitest.StartNodes(t, 1)[0].Address(), clitest.StartNodes(t, 1)[0].Address()
	a := clitest.On(here)
	clitest.On(there).OK(t, "put", "k", "v")
	a.OK(t, "link", "add", "paris", there)
	a.OK(t, "link", "pause", "paris")
	a.OK(t, "link", "sync", "paris")
	a.OK(t, "link", "remove", "paris")

	a.OK(t, "put", "new", "v")
	if r := a.Run(t, "link", "plan", there); r.Code != 0 || r.Stderr != "" {
		t.Errorf("with a new key: got %+v, want no warning", r)
	}

	a.OK(t, "del", "k")
	if r := a.Run(t, "link", "plan", there); r.Code != 0 || !strings.Contains(r.Stderr, "1 of the keys that are only there") {
		t.Errorf("with a deleted key: got %+v, want a warning", r)
	}

	a.OK(t, "link", "add", "paris", there)
	if r := a.Run(t, "link", "sync", "paris"); r.Code != 1 || !strings.Contains(r.Stderr, "--accept") {
		t.Errorf("sync: got %+v, want exit code 1 with the advice to use --accept", r)
	}
	clitest.On(there).OK(t, "get", "k")
}

func TestRemoveLetsCopiesExpireInBothClusters(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	here, there := clitest.StartNodes(t, 1)[0].Address(), clitest.StartNodes(t, 1)[0]
	a, b := clitest.On(here), clitest.On(there.Address())
	a.OK(t, "put", "a", "1", "--ttl", "1h")
	b.OK(t, "put", "b", "1", "--ttl", "1h")
	addAndSync := func() {
		a.OK(t, "link", "add", "paris", there.Address())
		a.OK(t, "link", "sync", "paris")
	}

	addAndSync()
	want := "1 copied keys expire here at their deadlines\n1 copied keys expire in the partner at their deadlines\n"
	if r := a.Run(t, "link", "remove", "paris"); r.Code != 0 || r.Stderr != want {
		t.Errorf("got %+v, want exit code 0 and %q", r, want)
	}

	addAndSync()
	require.NoError(t, there.Stop(t.Context()))
	if r := a.Run(t, "link", "remove", "paris", "--timeout", "3s"); r.Code == 0 || !strings.Contains(r.Stderr, "--force") {
		t.Errorf("without the partner: got %+v, want a failure that names --force", r)
	}
	if got := a.OK(t, "link", "status"); !strings.Contains(got, "paused") {
		t.Errorf("status prints %q, want a paused link", got)
	}

	a.OK(t, "link", "remove", "paris", "--timeout", "3s", "--force")
	if got := a.OK(t, "link", "status"); strings.Contains(got, "paris") {
		t.Errorf("status prints %q, want no link", got)
	}
}

func TestRemoveOfAChangedLinkNeedsASync(t *testing.T) {
	t.Parallel()
	a, there := clitest.On(clitest.StartNodes(t, 1)[0].Address()), clitest.StartNodes(t, 1)[0].Address()
	a.OK(t, "put", "sales/1", "v", "--ttl", "1h")
	a.OK(t, "link", "add", "paris", there, "--prefix", "sales/")
	a.OK(t, "link", "sync", "paris")
	a.OK(t, "link", "add", "paris", there, "--prefix", "s")

	if r := a.Run(t, "link", "remove", "paris"); r.Code == 0 || !strings.Contains(r.Stderr, "sync it first") {
		t.Fatalf("before the sync: got %+v, want a refusal", r)
	}

	a.OK(t, "link", "sync", "paris")
	if r := a.Run(t, "link", "remove", "paris"); r.Code != 0 || !strings.Contains(r.Stderr, "expire in the partner") {
		t.Errorf("after the sync: got %+v, want the partner's copy to expire", r)
	}
}

// A mirror owns a prefix in a linked cluster. The partner's keys under that prefix are listed as
// refused, and all other keys are replicated.
func TestLinkWithMirroredPrefix(t *testing.T) {
	t.Parallel()
	source, here, there := clitest.StartNodes(t, 1)[0].Address(),
		clitest.StartNodes(t, 1)[0].Address(),
		clitest.StartNodes(t, 1)[0].Address()
	a, b := clitest.On(here), clitest.On(there)
	a.OK(t, "mirror", "--from", source, "--to", here, "--prefix", "conf/", "--once")
	b.OK(t, "put", "conf/1", "x")
	b.OK(t, "put", "k", "v")

	if got := a.OK(t, "link", "plan", there); !strings.Contains(got, `refused here: "conf/"`) {
		t.Errorf("plan prints %q, want conf/ to be refused here", got)
	}

	a.OK(t, "link", "add", "paris", there)
	if r := a.Run(t, "link", "sync", "paris"); r.Code != 1 || !strings.Contains(r.Stderr, "conf/1") {
		t.Errorf("sync: got %+v, want exit code 1 with 'conf/1'", r)
	}
	if got := a.OK(t, "get", "k"); got != "v" {
		t.Errorf("got %q, want 'v'", got)
	}
	if got := a.OK(t, "link", "refused"); !strings.Contains(got, `paris    "conf/1"  here`) || !strings.Contains(got, "read-only") {
		t.Errorf("refused prints %q, want conf/1 of paris to be refused here as read-only", got)
	}
}

// Commands that need another cluster fail with an explanation if that cluster has lost its quorum.
func TestLinkWithoutQuorum(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	here, there := clitest.StartNodes(t, 1)[0].Address(), clitest.StartNodes(t, 2)
	a := clitest.On(here)
	a.OK(t, "link", "add", "paris", there[0].Address())
	require.NoError(t, there[1].Stop(t.Context()))
	for _, command := range [][]string{{"link", "sync", "paris"}, {"link", "plan", there[0].Address()}} {
		var r clitest.Result
		for _, timeout := range []string{"1s", "4s", "16s"} { // on a busy machine, the first reply can take longer
			r = a.Run(t, append(command, "--timeout", timeout)...)
			if !strings.Contains(r.Stderr, "no reply yet") && !strings.Contains(r.Stderr, "cannot reach") {
				break
			}
		}
		if r.Code != 5 || !strings.Contains(r.Stderr, "no leader") {
			t.Errorf("%s: got %+v, want exit code 5 with 'no leader'", command, r)
		}
	}
}

// Two clusters use different CAs. A client with the first cluster's certificate reaches the second
// cluster with a separate certificate.
func TestRemoteClusterWithOtherCA(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(2)
	require.NoError(t, err)
	var clients [2][]string
	for i, a := range addresses {
		var node []string
		_, node, clients[i] = clitest.MakeCertificates(t)
		clitest.StartServe(t, append([]string{a, "--in-memory"}, node...)...).AwaitReady(t, a)
		clitest.On(a).OK(t, append(strings.Fields("access grant app --read-all --write-all --administer"), node...)...)
	}
	here, there := clitest.On(addresses[0]), clitest.On(addresses[1])
	there.OK(t, append([]string{"put", "k", "v"}, clients[1]...)...)

	files := func(prefix string) (flags []string) {
		for _, f := range clients[1] {
			flags = append(flags, strings.Replace(f, "--tls-", prefix, 1))
		}
		return flags
	}

	copied := []string{"mirror", "--once", "--from", addresses[1], "--to", addresses[0]}
	for _, test := range []struct {
		prefix string
		args   []string
	}{
		{"--partner-", []string{"link", "plan", addresses[1]}},
		{"--from-", copied},
		{"--from-", []string{"mirror", "verify", "--from", addresses[1]}},
	} {
		args := append(test.args, clients[0]...)
		if r := here.Run(t, args...); r.Code != 7 || !strings.Contains(r.Stderr, "use "+test.prefix+"cert") {
			t.Errorf("%q: got %+v, want exit code 7 with 'use %scert'", args, r, test.prefix)
		}
		here.OK(t, append(args, files(test.prefix)...)...)
		if r := here.Run(t, append(args, files(test.prefix)[:2]...)...); r.Code != 2 {
			t.Errorf("%q with only a CA: got %+v, want exit code 2", args, r)
		}
	}

	here.OK(t, slices.Concat([]string{"mirror", "add", "all", "--from", addresses[1]}, clients[0], files("--from-"))...)
	there.OK(t, append([]string{"put", "k", "new"}, clients[1]...)...)
	for here.OK(t, append([]string{"get", "k"}, clients[0]...)...) != "new" {
		time.Sleep(10 * time.Millisecond)
	}
}

// The partner's copy outlives an original that has gone while the link was paused.
func TestRemoveReachesCopiesWithoutAnOriginal(t *testing.T) {
	t.Parallel()
	here, there := clitest.StartNodes(t, 1)[0].Address(), clitest.StartNodes(t, 1)[0].Address()
	a := clitest.On(here)
	a.OK(t, "put", "k", "1", "--ttl", "1h")
	a.OK(t, "link", "add", "paris", there)
	a.OK(t, "link", "sync", "paris")
	a.OK(t, "del", "k")

	if r := a.Run(t, "link", "remove", "paris"); r.Code != 0 || !strings.Contains(r.Stderr, "expire in the partner") {
		t.Errorf("got %+v, want the copy to expire in the partner", r)
	}
}

// A program can add to link.Resolvers. The command does not know that name.
func TestRemoveLinkWithAProgramsResolver(t *testing.T) {
	t.Parallel()
	node := clitest.StartNodes(t, 1)[0]
	partner := `{"Name":"paris","Nodes":["127.0.0.1:1"],"Resolve":"own"}`
	require.NoError(t, node.DB().Extension("link").Put([]byte("partner/paris"), []byte(partner), nil))

	clitest.On(node.Address()).OK(t, "link", "remove", "paris")
}
