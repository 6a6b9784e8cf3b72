package node_test

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// brokenDisk cannot be opened while broken is set, and reports each attempt.
type brokenDisk struct {
	*simdisk.Disk
	broken  atomic.Bool
	refused chan struct{}
}

func (d *brokenDisk) Open(address, logStore string) (disk.Volume, error) {
	if !d.broken.Load() {
		return d.Disk.Open(address, logStore)
	}
	select {
	case d.refused <- struct{}{}:
	default:
	}
	return nil, syscall.EIO
}

// serveOn runs serve on the given disk for the rest of the test, and returns the URL of its --http
// server.
func serveOn(t *testing.T, d disk.Disk, args ...string) string {
	ctx, stop := context.WithCancel(disk.With(t.Context(), d))
	out, in := io.Pipe()
	s := &clitest.Serving{Code: make(chan int, 1), Log: bufio.NewScanner(out), Mute: func() { _ = out.Close() }}
	e := &cli.Env{Stdin: strings.NewReader(""), Stdout: io.Discard, Stderr: in, Getenv: func(string) string { return "" }, Open: cli.Dial}
	go func() { s.Code <- root.Run(ctx, e, append([]string{"serve", "--http", "127.0.0.1:0"}, args...)) }()
	t.Cleanup(func() { stop(); s.AwaitCode(t) })
	defer s.Mute()
	return "http://" + s.HTTPAddress(t)
}

// While a failed node waits for its restart, and also after a restart has failed, /metrics exports
// the series that triggers SkiffNodeFailed. The same server then reports on the new node.
func TestHTTPOutlivesNodeRestarts(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, group := range []string{"", "orders"} {
		t.Run("group="+group, func(t *testing.T) {
			t.Parallel()
			node := clustertest.FreeAddresses(t, 1)[0]
			args, ui := []string{node, "--dir", t.TempDir()}, "/state"
			if group != "" {
				args, ui, node = append(args, "--group", group), "/"+group+ui, address.WithGroup(node, group)
			}
			d := &brokenDisk{Disk: simdisk.New(1), refused: make(chan struct{}, 1)}
			url := serveOn(t, d, args...)
			state := func(name string) string { return `node="` + node + `",state="` + name + `"} 1` }
			awaitPage(t, url+"/readyz", "ready, the leader is")

			d.broken.Store(true)
			d.Fill()
			clustertest.Until(t, "a write stops the node", func() bool {
				clitest.On(node).Run(t, "put", "k", "v", "--timeout", "1s")
				_, metrics := clitest.Fetch(t, url+"/metrics")
				return strings.Contains(metrics, state("failed"))
			})
			<-d.refused
			if status, body := clitest.Fetch(t, url+"/metrics"); status != http.StatusOK || !strings.Contains(body, state("failed")) {
				t.Errorf("/metrics after a failed restart: got %d %s, want 200 with %s", status, body, state("failed"))
			}
			if status, body := clitest.Fetch(t, url+"/readyz"); status != http.StatusServiceUnavailable {
				t.Errorf("/readyz: got %d %s, want 503", status, body)
			}
			awaitPage(t, url+ui, "no space left")

			d.Free()
			d.broken.Store(false)
			awaitPage(t, url+"/metrics", state("leader"))
		})
	}
}
