package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestMain(m *testing.M) {
	if os.Getenv("GROW") != "" { // the test binary runs as one of the machines
		main()
		return
	}
	os.Exit(m.Run())
}

// Notes written on a single machine are still there after the move to three machines.
func TestNotesSurviveMoveToCluster(t *testing.T) {
	testmode.OnlyFull(t)
	addresses := freeAddresses(t, 6)
	members, pages := addresses[:3], addresses[3:]
	dir := t.TempDir()
	path := func(i int) string { return filepath.Join(dir, fmt.Sprint(i), "notes") }

	alone := start(t, path(0), pages[0])
	post(t, pages[0], "buy milk")
	stop(t, alone)

	var running []*machine
	for i := range 3 {
		running = append(running, begin(t, path(i), pages[i], "SKIFF_ACTIVE=all", "SKIFF_ADDRESS="+members[i],
			"SKIFF_PEERS="+strings.Join(members, ","), "SKIFF_DIR="+filepath.Join(dir, fmt.Sprint(i), "cluster")))
	}
	for _, m := range running {
		m.await(t)
	}

	post(t, pages[2], "call Ada")
	for _, page := range pages {
		if got := get(t, page); got != "buy milk\ncall Ada\n" {
			t.Errorf("%s has %q, want %q", page, got, "buy milk\ncall Ada\n")
		}
	}

	for _, m := range running {
		stop(t, m)
	}
}

// Passive machines serve /readyz and /metrics too.
func TestMonitorOnAllMachines(t *testing.T) {
	testmode.OnlyFull(t)
	addresses := freeAddresses(t, 9)
	members, pages, monitors := addresses[:3], addresses[3:6], addresses[6:]
	for i := range 3 {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-db", filepath.Join(t.TempDir(), "notes"),
			"-http", pages[i], "-monitor", monitors[i])
		cmd.Env = append(os.Environ(), "GROW=1", "SKIFF_ACTIVE=one", "SKIFF_READS=lease", "SKIFF_ADDRESS="+members[i],
			"SKIFF_PEERS="+strings.Join(members, ","), "SKIFF_DIR="+t.TempDir())
		require.NoError(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context has killed it
	}

	for _, address := range monitors {
		clustertest.Until(t, address+" is ready", func() bool {
			reply, err := http.Get("http://" + address + "/readyz")
			return err == nil && reply.Body.Close() == nil && reply.StatusCode == http.StatusOK
		})
		if got := get(t, address+"/metrics"); !strings.Contains(got, "skiff_peer_info") {
			t.Errorf("got the metrics %q, want skiff_peer_info in them", got)
		}
	}
}

// A machine that waits for the database does not listen, and exits cleanly on a signal.
func TestSignalWhileWaiting(t *testing.T) {
	testmode.OnlyFull(t)
	addresses := freeAddresses(t, 4)
	members, page := addresses[:3], addresses[3]
	m := begin(t, filepath.Join(t.TempDir(), "notes"), page, "SKIFF_ACTIVE=one", "SKIFF_ADDRESS="+members[0],
		"SKIFF_PEERS="+strings.Join(members, ","), "SKIFF_DIR="+t.TempDir())
	clustertest.Until(t, "the node listens", func() bool { return listens(members[0]) })
	if listens(page) {
		t.Error("the waiting machine passes a health check")
	}
	stop(t, m)
}

func listens(address string) bool {
	conn, err := net.Dial("tcp", address)
	return err == nil && conn.Close() == nil
}

func freeAddresses(t *testing.T, n int) []string {
	t.Helper()
	addresses, err := freeport.Addresses(n)
	if err != nil {
		t.Fatal(err)
	}
	for i, a := range addresses {
		addresses[i] = strings.NewReplacer("/ip4/", "", "/tcp/", ":").Replace(a)
	}
	return addresses
}

type machine struct {
	*exec.Cmd
	log io.Reader
}

func start(t *testing.T, path, page string) *machine {
	t.Helper()
	m := begin(t, path, page)
	m.await(t)
	return m
}

func begin(t *testing.T, path, page string, environment ...string) *machine {
	t.Helper()
	m := &machine{Cmd: exec.CommandContext(t.Context(), os.Args[0], "-db", path, "-http", page)}
	m.Env = append(append(os.Environ(), "GROW=1"), environment...)

	log, err := m.StderrPipe()
	if err == nil {
		err = m.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	m.log = log
	return m
}

// await waits until the machine is serving.
func (m *machine) await(t *testing.T) {
	t.Helper()
	var all strings.Builder
	piece := make([]byte, 1024)
	for !strings.Contains(all.String(), "serving ") {
		n, err := m.log.Read(piece)
		all.Write(piece[:n])
		if err != nil {
			t.Fatalf("%v\n%s", err, all.String())
		}
	}
	go func() { _, _ = io.Copy(io.Discard, m.log) }() // returns when the process exits
}

func stop(t *testing.T, m *machine) {
	t.Helper()
	if err := m.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := m.Wait(); err != nil {
		t.Errorf("the program ended with %v", err)
	}
}

func post(t *testing.T, page, note string) {
	t.Helper()
	reply, err := http.Post("http://"+page, "text/plain", strings.NewReader(note))
	if err != nil {
		t.Fatal(err)
	}
	_ = reply.Body.Close()
	if reply.StatusCode != http.StatusOK {
		t.Errorf("post: got %s, want 200", reply.Status)
	}
}

func get(t *testing.T, page string) string {
	t.Helper()
	reply, err := http.Get("http://" + page)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		t.Error(err)
	}
	return string(body)
}
