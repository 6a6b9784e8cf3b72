package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

var ports = []string{"10.0.0.1:9163", "10.0.0.2:9163", "10.0.0.3:9163"}

// A new customer never sees the data of an earlier customer with the same name, even on a process
// that was down during the drop.
func TestNameIsTakenAgain(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var out strings.Builder
		dir := t.TempDir()
		require.NoError(t, run(clustertest.Context(t), &out, dir, ports, skiff.NetworkOptions{
			Transport: memnet.New().Host("all"),
		}))

		const want = `acme has ordered a lamp for acme
globex has ordered a lamp for globex
a process is down, acme leaves, and a new customer takes the name
acme has ordered nothing
globex has ordered a lamp for globex
`
		if out.String() != want {
			t.Errorf("unexpected output:\n%s", out.String())
		}
		for i := range ports {
			if got := fmt.Sprint(databases(t, filepath.Join(dir, fmt.Sprint(i)))); got !=
				"[acme.2 customers globex.1]" {
				t.Errorf("process %d has the databases %s, want '[acme.2 customers globex.1]'", i, got)
			}
		}
	})
}

func databases(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// A process that cannot start one customer's database keeps serving the other customers, and
// retries.
func TestDatabaseThatDoesNotStart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx := clustertest.Context(t)
		dir := t.TempDir()
		obstacle := filepath.Join(dir, "acme.1")
		require.NoError(t, os.WriteFile(obstacle, nil, 0o600))
		p := begin(t, dir, skiff.NetworkOptions{})

		for _, name := range []string{"acme", "globex"} {
			require.NoError(t, p.add(ctx, name))
		}
		db, err := p.database(ctx, "globex")
		require.NoError(t, err)
		clustertest.MustPut(t, db, "k", "v")

		if _, started := p.nodes.Load("acme.1"); started {
			t.Error("acme's database started although its directory is a file")
		}

		require.NoError(t, os.Remove(obstacle))
		db, err = p.database(ctx, "acme")
		require.NoError(t, err)
		clustertest.MustPut(t, db, "k", "v")
	})
}

// Two processes have lost their disks, and the third is down. They must not bootstrap anew without
// the customers' data.
func TestLostDisks(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		dir, o := t.TempDir(), skiff.NetworkOptions{Transport: memnet.New().Host("all")}
		require.NoError(t, run(clustertest.Context(t), io.Discard, dir, ports, o))

		for i := range 2 {
			p, err := start(ports[i], ports, filepath.Join(dir, "new", fmt.Sprint(i)), o)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, p.stop()) })
			if i == 1 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if err := p.add(ctx, "initech"); err == nil {
					t.Error("add succeeded, so a new customer list was bootstrapped")
				}
			}
		}
	})
}

// A new database rejects clients to which the operator has granted no permissions.
func TestNewDatabaseEnforcesPermissions(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx := clustertest.Context(t)
		a := clustertest.NewAuthority(t)
		transport := memnet.New().Host("all")
		p := begin(t, t.TempDir(), skiff.NetworkOptions{Transport: transport, TLS: a.MemberTLS("/ip4/10.0.0.1/tcp/1")})
		require.NoError(t, p.add(ctx, "acme"))
		db, err := p.database(ctx, "acme")
		require.NoError(t, err)
		clustertest.MustPut(t, db, "k", "v")

		client, err := skiff.Dial(ctx, []string{ports[0] + "/acme.1"}, skiff.DialOptions{
			Transport: transport,
			TLS:       a.ClientTLS(),
		})
		require.NoError(t, err)
		defer client.Close()
		clustertest.Until(t, "the client is denied", func() bool {
			_, err := client.Get([]byte("k"), nil)
			return errors.Is(err, skiff.ErrDenied)
		})
	})
}

// A customer can be added only once and dropped only once, and its name must be valid as a group
// name.
func TestAddAndDrop(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx := clustertest.Context(t)
		p := begin(t, t.TempDir(), skiff.NetworkOptions{})
		for _, test := range []struct {
			do   func() error
			want error
		}{
			{func() error { return p.drop(ctx, "acme") }, errUnknown},
			{func() error { return p.add(ctx, "acme") }, nil},
			{func() error { return p.add(ctx, "acme") }, errExists},
			{func() error { return p.drop(ctx, "acme") }, nil},
			{func() error { return p.drop(ctx, "acme") }, errUnknown},
		} {
			if err := test.do(); !errors.Is(err, test.want) {
				t.Errorf("%v, want %v", err, test.want)
			}
		}

		for _, name := range []string{"", "..", "a/b", "Acme", strings.Repeat("a", 63)} {
			clustertest.WantOptionError(t, p.add(ctx, name), "address")
		}
	})
}

// begin starts a single process without peers.
func begin(t *testing.T, dir string, o skiff.NetworkOptions) *process {
	t.Helper()
	if o.Transport == nil {
		o.Transport = memnet.New().Host("all")
	}

	p, err := start(ports[0], ports[:1], dir, o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.stop()) })
	return p
}
