package node_test

import (
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/daemon"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Commands accept the address of a group like any other address. A group's members can be both
// embedded nodes and "skiff serve" processes.
func TestCommandsWithGroups(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(2)
	require.NoError(t, err)
	network, err := skiff.NewNetwork(addresses[0], skiff.NetworkOptions{})
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	for _, group := range []string{"customers", "orders"} {
		clitest.StartNode(t, network.Address(group), skiff.Options{Network: network, InMemory: true})
	}
	customers, orders := clitest.On(address.Short(network.Address("customers"))), clitest.On(address.Short(network.Address("orders")))
	customers.OK(t, "put", "k", "v")
	if r := orders.Run(t, "get", "k"); r.Code == 0 {
		t.Errorf("get in the other group: got %q, want a failure", r.Stdout)
	}

	second := address.Short(addresses[1]) + "/customers"
	s := clitest.StartServe(t, second, "--in-memory", "--join", address.Short(network.Address("customers")))
	s.AwaitReady(t, address.WithGroup(addresses[1], "customers"))
	if got := clitest.On(second).OK(t, "get", "k"); got != "v" {
		t.Errorf(`get at the second member: got %q, want "v"`, got)
	}
	if got := customers.OK(t, "peers"); strings.Count(got, "voter") != 2 {
		t.Errorf("peers: got\n%s\nwant 2 voters", got)
	}
	customers.OK(t, "leave", second)
	s.Stop()
	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("got exit code %d, want 0", code)
	}
}

// serviceManager plays systemd. It returns a CLI with NOTIFY_SOCKET set, and a function that
// returns the notifications received, without those that only a slow start sends.
func serviceManager(t *testing.T) (c *clitest.CLI, received func() string) {
	t.Helper()
	socket := filepath.Join(testmode.SocketDir(t), "notify")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	require.NoError(t, err)
	t.Cleanup(func() { l.Close() })

	return &clitest.CLI{Getenv: map[string]string{"NOTIFY_SOCKET": socket}}, func() string {
		const end = "END" // sentinel, queued behind all earlier messages
		if _, err := l.WriteTo([]byte(end), l.LocalAddr()); err != nil {
			t.Fatal(err)
		}

		var all []string
		message := make([]byte, 100)
		for {
			n, err := l.Read(message)
			if err != nil || string(message[:n]) == end {
				return strings.Join(all, " ")
			}
			if m := string(message[:n]); m != daemon.ServiceExtendTimeout {
				all = append(all, m)
			}
		}
	}
}

// awaitPage waits until a GET of url succeeds, and the response contains want.
func awaitPage(t *testing.T, url, want string) {
	t.Helper()
	for begin := time.Now(); ; {
		status, body := clitest.Fetch(t, url)
		if status == http.StatusOK && strings.Contains(body, want) {
			return
		}
		if time.Since(begin) > clitest.Timeout {
			t.Fatalf("%s has no %q: %d %s", url, want, status, body)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Two machines serve two groups. If a machine is removed from one group, only that group stops
// there, also after a restart of the command. The command exits when its last group stops.
func TestServeGroups(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	machines, err := freeport.Addresses(2)
	require.NoError(t, err)
	at := func(machine int, group string) string { return address.WithGroup(machines[machine], group) }
	dir := t.TempDir()
	args := func(machine int) []string {
		return []string{
			address.Short(machines[machine]), "--dir", filepath.Join(dir, string(rune('0'+machine))), "--group", "customers,orders",
			"--peer", address.Short(machines[0]) + "," + machines[1], "--http", "127.0.0.1:0",
		}
	}
	first := clitest.StartServe(t, args(0)...)
	manager, received := serviceManager(t)
	second := manager.StartServe(t, args(1)...)
	pages := "http://" + second.HTTPAddress(t)
	first.AwaitLines(t, "ready "+at(0, "customers"), "ready "+at(0, "orders"))
	second.AwaitLines(t, "ready "+at(1, "customers"), "ready "+at(1, "orders"))

	for _, group := range []string{"customers", "orders"} {
		clitest.On(at(0, group)).OK(t, "put", "group", group)
		if got := clitest.On(at(1, group)).OK(t, "get", "group"); got != group {
			t.Errorf("get in group %s: got %q, want %q", group, got, group)
		}
		awaitPage(t, pages+"/metrics", `skiff_ready{group="`+group+`",node="`+at(1, group)+`"} 1`)
		awaitPage(t, pages+"/readyz", group+": ready, the leader is ")
		awaitPage(t, pages+"/", `<a href="`+group+`/">`)
		awaitPage(t, pages+"/"+group+"/", "page.js")
		awaitPage(t, pages+"/"+group+"/state", "a quorum needs both voters")
	}

	clitest.On(at(0, "customers")).OK(t, "leave", at(1, "customers"))
	second.AwaitLines(t, "removed "+at(1, "customers"))
	clitest.On(at(1, "orders")).OK(t, "put", "k", "v")
	second.Mute()
	second.Stop()
	if code, got := second.AwaitCode(t), received(); code != 0 || got != "READY=1 STOPPING=1" {
		t.Errorf("exit code %d and messages %q, want 0 and one of each kind", code, got)
	}

	second = manager.StartServe(t, args(1)...)
	pages = "http://" + second.HTTPAddress(t)
	second.AwaitLines(t, "removed "+at(1, "customers"), "ready "+at(1, "orders"))
	awaitPage(t, pages+"/healthz", "customers: removed\norders: ")
	awaitPage(t, pages+"/readyz", "customers: removed\norders: ready, ")
	clitest.On(at(0, "orders")).OK(t, "leave", at(1, "orders"))
	second.Mute()
	if code, got := second.AwaitCode(t), received(); code != 0 || got != "READY=1" {
		t.Errorf("after the last group: exit code %d and messages %q, want 0 and only READY=1", code, got)
	}
	first.Mute()
	first.Stop()
	if code := first.AwaitCode(t); code != 0 {
		t.Errorf("got exit code %d, want 0", code)
	}
}

// If a group cannot start, the other groups keep running, and the error of the command names the
// failed group.
func TestServeGroupsWhenOneFails(t *testing.T) {
	t.Parallel()
	machines, err := freeport.Addresses(2)
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "orders"), 0o700))
	clitest.Write(t, filepath.Join(dir, "orders", "letter"), "of somebody else")
	serve := []string{machines[0], "--dir", dir, "--http", address.Short(machines[1]), "--group"}

	s := clitest.StartServe(t, append(serve, "customers,orders")...)
	s.AwaitLines(t, "failed "+address.WithGroup(machines[0], "orders"), "ready "+address.WithGroup(machines[0], "customers"))
	go func() {
		for s.Log.Scan() { // drain the log, so that the command does not block
		}
	}()
	resp, err := http.Get("http://" + address.Short(machines[1]) + "/healthz")
	require.NoError(t, err)
	body, err := io.ReadAll(resp.Body)
	if want := "customers: leader\norders: failed\n"; err != nil ||
		resp.StatusCode != http.StatusServiceUnavailable || string(body) != want {
		t.Errorf("/healthz: got %s %q, %v, want 503 %q", resp.Status, body, err, want)
	}
	_ = resp.Body.Close() // already read
	s.Stop()
	if code := s.AwaitCode(t); code != 1 {
		t.Errorf("got exit code %d, want 1", code)
	}

	r := (&clitest.CLI{}).Run(t, append([]string{"serve"}, append(serve, "orders")...)...)
	if r.Code != 1 || !strings.Contains(r.Stderr, "skiff: group orders: ") || !strings.Contains(r.Stderr, `it holds "letter"`) {
		t.Errorf(`no group runs: got %+v, want exit code 1 and an error that group orders holds "letter"`, r)
	}
}

func TestServeGroupsUsage(t *testing.T) {
	t.Parallel()
	machines, err := freeport.Addresses(1)
	require.NoError(t, err)
	here, dir, used := address.Short(machines[0]), t.TempDir(), t.TempDir()
	s := clitest.StartServe(t, here, "--dir", used)
	s.AwaitReady(t, machines[0])
	s.Stop()
	s.AwaitCode(t)
	for _, test := range []struct {
		args string
		want string
	}{
		{here + " --dir DIR --group=", "--group is empty"},
		{here + " --dir DIR --group=,", "--group is empty"},
		{here + " --dir DIR --group a,skiff.json", `"skiff.json" is not the name of a group`},
		{here + " --dir DIR --group a,b,a", "names a twice"},
		{here + " --dir DIR --group Orders", `"Orders" is not the name of a group`},
		{here + "/a --dir DIR --group b", "is the address of one group; name the machine: " + here},
		{"/unix/tmp/a --dir DIR --group a", "name HOST:PORT"},
		{here + " --dir DIR --group a --peer 10.0.0.2:9163/a", "is the address of one group; name the machine: 10.0.0.2:9163"},
		{here + " --dir DIR --group a --join 10.0.0.2/a", "missing port"},
		{here + " --dir DIR --group a --moved-from 10.0.0.2:9163/a", "is the address of one group; name the machine: 10.0.0.2:9163"},
		{here + " --dir USED --group a", "has the data of one node, " + here},
		{here + " --dir DIR --peer 10.0.0.2", "as in 127.0.0.1:9490/customers"},
		{here + " --dir DIR --peer dns:db.example:9490 --expect 3", "it is a source of addresses, for --join, --node"},
		{here + " --group a,b", "--dir is empty"},
		{here + " --dir DIR --in-memory --group a,b", "--in-memory cannot be combined with --dir"},
		{here + " --dir DIR --group a --pprof", "--pprof needs --http"},
		{here + " --dir DIR --group a --client-memory 1", "--client-memory"},
		{"10.0.0.1 --dir DIR --group a", "use --secret-file"}, // its port is 9163
	} {
		// Insert the paths after splitting, since they may contain spaces.
		args := strings.Fields(test.args)
		for i, arg := range args {
			switch arg {
			case "DIR":
				args[i] = dir
			case "USED":
				args[i] = used
			}
		}

		r := (&clitest.CLI{}).Run(t, slices.Insert(args, 0, "serve")...)
		if r.Code != 2 || strings.Count(r.Stderr, test.want) != 1 {
			t.Errorf("%s: got exit code %d and %q, want 2 and %q once", test.args, r.Code, r.Stderr, test.want)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("got %v, %v in the directory, want it empty", left, err)
	}
}
