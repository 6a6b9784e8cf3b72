package test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/process"
)

// settings returns the values of a setting of a unit in deploy, in order.
func settings(t *testing.T, unit, name string) (values []string) {
	t.Helper()
	for _, m := range regexp.MustCompile(`(?m)^`+name+`=(.*)$`).FindAllStringSubmatch(source(t, "deploy/"+unit), -1) {
		values = append(values, m[1])
	}
	return values
}

// machine stands in for a machine with systemd. A directory of the test replaces its /etc/skiff
// and /var/lib, and its host name is 127.0.0.1.
type machine struct {
	t        *testing.T
	dir      string
	address  string
	localize *strings.Replacer
}

// newMachines returns n machines, whose /etc/skiff is as docs/deployment.md describes it. The first
// ones are the initial members.
func newMachines(t *testing.T, n, initial int) (all []machine) {
	t.Helper()
	binary, err := process.Binary()
	require.NoError(t, err)
	addresses, err := freeport.Addresses(n)
	require.NoError(t, err)
	secret := t.TempDir()
	shell(t, secret, `"$1" secret >cluster.secret`, binary)
	for _, address := range addresses {
		dir := t.TempDir()
		m := machine{t, dir, address, strings.NewReplacer(
			"db-1.example:9490,db-2.example:9490,db-3.example:9490", strings.Join(addresses[:initial], ","), "db-1.example:9490", address,
			"db-1.example", "127.0.0.1", "--listen :9490", "--listen "+address, "127.0.0.1:9489", "127.0.0.1:0",
			"/usr/local/bin/skiff", binary, "/etc/skiff", dir, "/var/lib", dir, "%%", "%",
			"${SKIFF_JOIN}", `"${SKIFF_JOIN}"`, // systemd passes an empty variable as an empty argument
		)}
		shell(t, dir, `cp "$1/cluster.secret" .; printf %s "$2" >env`, secret,
			m.localize.Replace(block(t, "docs/deployment.md", "SKIFF_ADDRESS=")))
		all = append(all, m)
	}
	return all
}

// command returns a command with only the unit's environment and the given PATH.
func (m machine) command(unit, line, path string) *exec.Cmd {
	m.t.Helper()
	cmd := exec.Command("sh", "-c", "exec "+m.localize.Replace(line))
	cmd.Dir, cmd.Env = m.dir, append(settings(m.t, unit, "Environment"), path)
	for _, name := range settings(m.t, unit, "EnvironmentFile") {
		text, err := os.ReadFile(m.localize.Replace(name))
		require.NoError(m.t, err)
		for line := range strings.Lines(string(text)) {
			cmd.Env = append(cmd.Env, strings.ReplaceAll(strings.TrimSpace(line), `"`, ""))
		}
	}
	return cmd
}

// runUnits runs the command of skiff.service on three machines, with a write, a restart and a
// compaction. It then runs the commands of skiff-backup.service. confine wraps the commands of both.
func runUnits(t *testing.T, confine func(unit string, cmd *exec.Cmd) *exec.Cmd) {
	const node, backup = "skiff.service", "skiff-backup.service"
	machines, u := newMachines(t, 3, 3), newUploads(t)
	serve := func(m machine) (stop func()) {
		return start(t, confine(node, m.command(node, settings(t, node, "ExecStart")[0], u.path())))
	}
	first := machines[0]
	run := func(args, output string) {
		t.Helper()
		want(t, first.command(node, "skiff "+args+" --node $SKIFF_ADDRESS --timeout 2m", u.path()), output)
	}
	stop := serve(first)
	serve(machines[1])
	serve(machines[2])
	run("put greeting hello", "")
	run("peers", "required")
	run("access grant alice --administer", "") // the backup needs a permission from now on
	stop()
	serve(first)
	run("get greeting", "hello")
	run("compact", "compacted")

	for _, line := range settings(t, backup, "ExecStart") {
		want(t, confine(backup, first.command(backup, line, u.path())), "")
	}
	u.want(t)
}

// skiff.service bootstraps a cluster with TLS on machines that differ only in /etc/skiff/env, and
// skiff-backup.service backs that cluster up.
func TestSystemdUnitsWorkTogether(t *testing.T) {
	t.Parallel()
	runUnits(t, func(_ string, cmd *exec.Cmd) *exec.Cmd { return cmd })
}

// systemd accepts the units without a warning.
func TestSystemdUnitsAreValid(t *testing.T) {
	t.Parallel()
	if restart := settings(t, "skiff-backup.service", "Restart"); restart != nil {
		t.Error("systemd before 244 refuses a unit of Type=oneshot with Restart=")
	}
	if settings(t, "skiff-backup.service", "TimeoutStartSec") == nil {
		t.Error("a backup that hangs prevents all later ones")
	}
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip(err)
	}
	dir, args := t.TempDir(), []string{"verify"}
	for _, unit := range []string{"skiff.service", "skiff-backup.service", "skiff-backup.timer"} {
		file := filepath.Join(dir, unit)
		require.NoError(t, os.WriteFile(file,
			[]byte(strings.ReplaceAll(source(t, "deploy/"+unit), "/usr/local/bin/skiff", "/bin/true")), 0o600))
		args = append(args, file)
	}
	if out, err := exec.Command("systemd-analyze", args...).CombinedOutput(); err != nil || strings.Contains(string(out), "skiff") {
		t.Errorf("%v\n%s", err, out)
	}
}
