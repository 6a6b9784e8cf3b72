package node_test

import (
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// stockRefusal is part of the error of each job in the group stock, unless that is trusted.
const stockRefusal = "--trusted-group stock"

// awaitOutput waits until a command succeeds, and has printed want count times.
func awaitOutput(t *testing.T, c *clitest.CLI, want string, count int, args ...string) {
	t.Helper()
	clustertest.Until(t, "skiff "+strings.Join(args, " ")+" prints "+want, func() bool {
		r := c.Run(t, args...)
		return r.Code == 0 && strings.Count(r.Stdout, want) == count
	})
}

// The node's secret opens all groups. A tenant must not borrow it by storing a link or a mirror.
func TestAdminOfOneGroupReachesNoOther(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	m := newSecureMachine(t)
	m.serve(nil, m.address, "--group", "stock,payroll", "--trusted-group", "payroll")
	tenant, payroll := m.tenant("stock"), m.operator("payroll")
	payroll.OK(t, "put", "salary/ada", "100")
	tenant.OK(t, "put", "bonus/eve", "100")

	tenant.OK(t, "mirror", "add", "copy", "--from", m.address+"/payroll", "--prefix", "salary/")
	tenant.OK(t, "link", "add", "both", m.address+"/payroll", "--prefix", "bonus/")
	for _, kind := range []string{"mirror", "link"} {
		awaitOutput(t, tenant, stockRefusal, 1, kind, "status")
		m.awaitLog("WARN", kind+" not started", stockRefusal)
	}

	if r := tenant.Run(t, "link", "sync", "both"); r.Code == 0 {
		t.Errorf("link sync with the tenant's token: got %+v, want a failure", r)
	}
	if r := tenant.Run(t, "get", "salary/ada"); r.Code != 3 {
		t.Errorf("payroll's key in stock: got %+v, want exit code 3", r)
	}
	if r := payroll.Run(t, "get", "bonus/eve"); r.Code != 3 {
		t.Errorf("the tenant's key in payroll: got %+v, want exit code 3", r)
	}

	// SkiffLinkStalled and SkiffMirrorStalled fire for these values.
	_, metrics := m.get(m.http+"/metrics", m.certificate())
	for _, want := range []string{
		`skiff_link_up{group="stock",partner="both"} 0`, `skiff_link_enabled{group="stock",partner="both"} 1`,
		`skiff_mirror_up{group="stock",into="salary/"} 0`, `skiff_mirror_enabled{group="stock",into="salary/"} 1`,
	} {
		if !strings.Contains(metrics, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
}

// countConnections listens on a loopback port, and counts the connections to it.
func countConnections(t *testing.T) (addr string, count *atomic.Int64) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { l.Close() })

	count = new(atomic.Int64)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			count.Add(1)
			conn.Close()
		}
	}()
	return l.Addr().String(), count
}

// A job that tried to read the missing file would store that error instead of the refusal.
func TestUntrustedGroupDialsAndReadsNothing(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, args := range map[string]func(machine string) []string{
		"--group":       func(machine string) []string { return []string{machine, "--group", "stock"} },
		"ADDRESS/GROUP": func(machine string) []string { return []string{machine + "/stock"} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newSecureMachine(t)
			m.serve(nil, args(m.address)...)
			tenant, missing := m.tenant("stock"), m.path("missing")
			listener, connections := countConnections(t)

			tenant.OK(t, "link", "add", "address", listener, "--prefix", "a/")
			tenant.OK(t, "link", "add", "source", "file:"+missing, "--prefix", "b/")
			tenant.OK(t, "link", "add", "tls", listener, "--prefix", "c/",
				"--partner-ca", missing, "--partner-cert", missing, "--partner-key", missing)
			tenant.OK(t, "mirror", "add", "address", "--from", listener, "--prefix", "d/")
			tenant.OK(t, "mirror", "add", "source", "--from", "file:"+missing, "--prefix", "e/")
			tenant.OK(t, "mirror", "add", "tls", "--from", listener, "--prefix", "f/",
				"--from-ca", missing, "--from-cert", missing, "--from-key", missing)

			awaitOutput(t, tenant, stockRefusal, 3, "link", "status")
			awaitOutput(t, tenant, stockRefusal, 3, "mirror", "status")
			if n := connections.Load(); n != 0 {
				t.Errorf("the node has made %d connections, want 0", n)
			}
		})
	}
}

// Jobs that have run stop when the group is no longer trusted. The commands still manage them.
func TestRestartWithoutTrustedGroup(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	m := newSecureMachine(t)
	stop := m.serve(nil, m.address, "--group", "stock,payroll", "--trusted-group", "stock")
	stock, payroll := m.operator("stock"), m.operator("payroll")

	payroll.OK(t, "put", "mirrored/1", "first")
	payroll.OK(t, "put", "linked/1", "first")
	stock.OK(t, "mirror", "add", "job", "--from", m.address+"/payroll", "--prefix", "mirrored/")
	stock.OK(t, "link", "add", "job", m.address+"/payroll", "--prefix", "linked/")
	awaitOutput(t, stock, "first", 1, "get", "mirrored/1")
	awaitOutput(t, stock, "first", 1, "get", "linked/1")

	stop()
	m.serve(nil, m.address, "--group", "stock,payroll")
	awaitOutput(t, stock, stockRefusal, 1, "mirror", "status")
	awaitOutput(t, stock, stockRefusal, 1, "link", "status")

	payroll.OK(t, "put", "linked/2", "second")
	stock.OK(t, "link", "sync", "job")
	if got := stock.OK(t, "get", "linked/2"); got != "second" {
		t.Errorf(`after link sync: got %q, want "second"`, got)
	}

	for _, kind := range []string{"mirror", "link"} {
		stock.OK(t, kind, "pause", "job")
		if got := stock.OK(t, kind, "status"); !strings.Contains(got, "paused") {
			t.Errorf("%s status after pause: got %s, want it paused", kind, got)
		}

		stock.OK(t, kind, "remove", "job")
		if got := stock.OK(t, kind, "status"); strings.Contains(got, "job") {
			t.Errorf("%s status after remove: got %s, want no job", kind, got)
		}
	}
}

// A job that runs reports its missing file.
func TestWaysToTrustAGroup(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	config := filepath.Join(t.TempDir(), "skiff.json")
	clitest.Write(t, config, `{"trusted_groups": ["payroll", "stock"]}`)

	const runs = "find its addresses"
	for _, test := range []struct {
		name, group string // group is appended to the address
		getenv      map[string]string
		args        []string
		want        string
	}{
		{name: "ADDRESS/GROUP", group: "/stock", args: []string{"--trusted-group", "stock"}, want: runs},
		{name: "config", args: []string{"--group", "stock,payroll", "--config", config}, want: runs},
		{
			name:   "variable",
			getenv: map[string]string{"SKIFF_TRUSTED_GROUPS": "payroll,stock"},
			args:   []string{"--group", "stock,payroll"},
			want:   runs,
		},
		{
			name:   "the flag replaces both",
			getenv: map[string]string{"SKIFF_TRUSTED_GROUPS": "stock", "SKIFF_CONFIG": config},
			args:   []string{"--group", "stock,payroll", "--trusted-group", "payroll"},
			want:   stockRefusal,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			m := newSecureMachine(t)
			m.serve(test.getenv, append(test.args, m.address+test.group)...)

			stock := m.operator("stock")
			stock.OK(t, "link", "add", "paris", "file:"+m.path("missing"))
			awaitOutput(t, stock, test.want, 1, "link", "status")
		})
	}
}

func TestTrustedGroupUsage(t *testing.T) {
	t.Parallel()
	here := address.Short(clustertest.FreeAddresses(t, 1)[0])
	for _, test := range []struct{ variable, args, want string }{
		{args: here + " --trusted-group a", want: "needs --group"},
		{args: here + " --group a,b --trusted-group a,c", want: `names "c", which this command does not serve: choose among a, b`},
		{args: here + "/a --trusted-group b", want: `names "b", which this command does not serve: choose among a`},
		{args: here + " --group a --trusted-group=", want: "--trusted-group is empty"},
		{args: "127.0.0.1/a --trusted-group a", want: "missing port"},
		{variable: "b", args: here + " --group a", want: "SKIFF_TRUSTED_GROUPS"},
	} {
		// --pprof without --http is refused later, so a command that accepts the rest does not keep running.
		args := append([]string{"serve", "--in-memory", "--pprof"}, strings.Fields(test.args)...)
		c := &clitest.CLI{Getenv: map[string]string{"SKIFF_TRUSTED_GROUPS": test.variable}}
		if r := c.Run(t, args...); r.Code != 2 || !strings.Contains(r.Stderr, test.want) {
			t.Errorf("%s: got exit code %d and %q, want 2 and %q", test.args, r.Code, r.Stderr, test.want)
		}
	}
}

func TestHelpSaysWhatTrustGives(t *testing.T) {
	t.Parallel()
	const want = "their admins can reach whatever the node can"
	help := strings.Join(strings.Fields((&clitest.CLI{}).OK(t, "serve", "--help")), " ")
	if !strings.Contains(help, want) {
		t.Errorf("got the help %q, want %q in it", help, want)
	}
}
