package test

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// service is skiff.service on one machine.
type service struct {
	machine
	path string
	stop func()
}

func newServices(t *testing.T, n, initial int) (all []*service) {
	for _, m := range newMachines(t, n, initial) {
		all = append(all, &service{machine: m, path: newUploads(t).path()})
	}
	return all
}

// setFlags sets SKIFF_FLAGS in /etc/skiff/env.
func (s *service) setFlags(flags string) {
	shell(s.t, s.dir, `echo "SKIFF_FLAGS=\"$1\"" >>env`, flags)
}

func (s *service) start(env ...string) {
	cmd := s.command("skiff.service", settings(s.t, "skiff.service", "ExecStart")[0], s.path)
	cmd.Env = append(cmd.Env, env...)
	s.stop = start(s.t, cmd)
}

// startUntilReady waits for the node's notification, as "systemctl start" does.
func (s *service) startUntilReady() {
	path := filepath.Join(s.dir, "notify")
	socket, err := net.ListenPacket("unixgram", path)
	require.NoError(s.t, err)
	defer os.Remove(path)
	defer socket.Close()
	require.NoError(s.t, socket.SetReadDeadline(time.Now().Add(2*time.Minute)))
	s.start("NOTIFY_SOCKET=" + path)
	for message := make([]byte, 100); !strings.HasPrefix(string(message), "READY=1"); {
		_, _, err := socket.ReadFrom(message)
		require.NoError(s.t, err)
	}
}

// skiff runs a command against this machine's node. Its output must contain a text.
func (s *service) skiff(args, output string) {
	s.t.Helper()
	want(s.t, s.command("skiff.service", "skiff "+args+" --node $SKIFF_ADDRESS --timeout 2m", s.path), output)
}

// follow runs the block of docs/deployment.md that contains a text. member stands for db-1.
func (s *service) follow(text string, member *service) {
	s.t.Helper()
	for line := range strings.Lines(block(s.t, "docs/deployment.md", text)) {
		switch line = strings.TrimSuffix(strings.TrimSpace(line), " &&"); line {
		case "systemctl stop skiff":
			s.stop()
		case "systemctl start skiff", "systemctl enable --now skiff":
			s.startUntilReady()
		default:
			line = strings.NewReplacer("db-1.example:9490", member.address, "-o skiff ", "").Replace(line)
			want(s.t, s.command("skiff.service", line, s.path), "")
		}
	}
}

// wantCluster checks that the services are the voters, and have this value.
func wantCluster(t *testing.T, value string, services ...*service) {
	t.Helper()
	for _, s := range services {
		s.skiff("get k", value)
	}
	first := services[0]
	clustertest.Until(t, "all machines are voters", func() bool {
		out, err := first.command("skiff.service", "skiff peers --node $SKIFF_ADDRESS", first.path).Output()
		return err == nil && strings.Count(string(out), " voter ") == len(services)
	})
}

// The runbooks of docs/deployment.md work with the unit's own command line.
func TestSystemdRunbooks(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const join, moveAway = "SKIFF_JOIN=", "mv /var/lib/skiff/data"
	all := newServices(t, 4, 3)
	a, b, lost, added := all[0], all[1], all[2], all[3]
	for _, s := range all[:3] {
		s.start()
	}
	a.skiff("put k saved", "")
	added.follow(join, a)
	wantCluster(t, "saved", all...)
	added.skiff("backup cluster.skiff", "")

	t.Log("replace a machine")
	lost.stop()
	a.skiff("leave "+lost.address, "")
	added.stop()
	added.start() // without SKIFF_JOIN, and not in SKIFF_PEERS
	want(t, lost.command("skiff.service", settings(t, "skiff.service", "ExecStart")[0], lost.path), "removed ")
	a.skiff("put k later", "")
	wantCluster(t, "later", a, b, added)

	t.Log("recover")
	b.stop()
	added.stop()
	a.follow("skiff recover /var", a)
	b.start() // with its old directory
	clustertest.Until(t, "a client names the old node", func() bool {
		out, _ := b.command("skiff.service", "skiff get k --timeout 1s --node $SKIFF_ADDRESS,"+a.address, b.path).CombinedOutput()
		return strings.Contains(string(out), "skiff: another cluster: after a recovery or a restore, stop the old node")
	})
	clustertest.Until(t, "skiff peers leads with the split brain", func() bool {
		out, _ := b.command("skiff.service", "skiff peers --node $SKIFF_ADDRESS", b.path).CombinedOutput()
		return strings.HasPrefix(string(out), "warning: split brain: another cluster answers at 127.0.0.1:")
	})
	for _, s := range []*service{b, added} {
		s.follow(moveAway, a)
		s.follow(join, a)
	}
	wantCluster(t, "later", a, b, added)

	t.Log("restore, on a machine that is not in SKIFF_PEERS")
	for _, s := range []*service{a, b, added} {
		s.follow(moveAway, added)
	}
	added.follow("skiff restore cluster.skiff", added)
	a.follow(join, added)
	b.follow(join, added)
	wantCluster(t, "saved", a, b, added)
}

// Five voters bootstrap. SKIFF_FLAGS sets their zone, and adds a read replica that can restart without SKIFF_JOIN.
func TestSystemdFlags(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	all := newServices(t, 6, 5)
	voters, replica := all[:5], all[5]
	for _, s := range voters {
		s.setFlags("--zone east")
		s.start()
	}
	voters[0].skiff("put k saved", "")
	wantCluster(t, "saved", voters...)
	voters[0].skiff("peers", " east ")

	replica.setFlags("--nonvoter")
	replica.follow("SKIFF_JOIN=", voters[0])
	replica.stop()
	replica.startUntilReady()
	replica.skiff("peers", " nonvoter ")
}

// The backup still works when no initial member is left.
func TestSystemdBackupAfterReplacement(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	all := newServices(t, 2, 1)
	initial, added := all[0], all[1]
	initial.startUntilReady()
	added.follow("SKIFF_JOIN=", initial)
	added.skiff("leave "+initial.address, "")
	initial.stop()
	const unit = "skiff-backup.service"
	want(t, added.command(unit, settings(t, unit, "ExecStart")[0], added.path), "")
}
