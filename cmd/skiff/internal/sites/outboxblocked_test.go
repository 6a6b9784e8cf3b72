package sites_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/outbox"
)

func wantFailure(t *testing.T, r clitest.Result, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if r.Code == 0 || !strings.Contains(r.Stderr, text) {
			t.Errorf("got %+v, want a failure with %q", r, text)
		}
	}
}

func TestOutboxWayOut(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "outbox")
	small := clitest.On(clitest.StartWithLimits(t, skiff.Limits{MaxValueSize: 1000}))
	large := strings.Repeat("\xff", 2000)
	offline := &clitest.CLI{}
	keys := strings.Fields(offline.With("a\n"+large+"\nb\n").OK(t, "outbox", "put", "--dir", dir, "--lines"))

	wantFailure(t, small.Run(t, "outbox", "flush", "--dir", dir), keys[1], "--skip")
	wantFailure(t, small.Run(t, "load", "--leveldb", dir), "it is an outbox")

	other := clitest.Single(t)
	other.With(offline.OK(t, "outbox", "dump", "--dir", dir)).OK(t, "load", "-")
	if got := other.OK(t, "get", keys[1], "-o", "raw"); got != large {
		t.Errorf("the dumped event has %d bytes, want %d", len(got), len(large))
	}

	small.OK(t, "outbox", "flush", "--dir", dir, "--skip", keys[1])
	if got := small.OK(t, "scan", "--count"); got != "2\n" {
		t.Errorf("the cluster has %q keys, want 2", got)
	}
}

func TestOutboxReportsDamage(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "outbox")
	c := clitest.Single(t)

	offline := func(context.Context) (*skiff.DB, error) { return nil, skiff.ErrUnreachable }
	box, err := outbox.Open(dir, offline, outbox.Options{})
	require.NoError(t, err)
	for _, event := range []string{"<a>", "<b>", "<c>"} {
		_, err := box.Put(t.Context(), []byte(event))
		require.NoError(t, err)
	}
	require.NoError(t, box.Close())

	journals, _ := filepath.Glob(filepath.Join(dir, "*.log"))
	data, err := os.ReadFile(journals[0])
	require.NoError(t, err)
	data[bytes.Index(data, []byte("<b>"))] ^= 1
	require.NoError(t, os.WriteFile(journals[0], data, 0o600))

	wantFailure(t, c.Run(t, "outbox", "flush", "--dir", dir), "are lost: 1", journals[0]+".damaged")
	if got := c.OK(t, "scan", "--count"); got != "2\n" {
		t.Errorf("the cluster has %q keys, want 2", got)
	}
	if r := c.Run(t, "outbox", "flush", "--dir", dir); r.Code != 0 {
		t.Errorf("the second flush: got %+v, want success", r)
	}
}

func TestOutboxPutAtTestCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "outbox")
	addresses, err := freeport.Addresses(2)
	require.NoError(t, err)
	clitest.StartNode(t, addresses[0], skiff.Options{Dir: t.TempDir()})
	node := clitest.StartNode(t, addresses[1], skiff.Options{Dir: t.TempDir()})
	production, test := clitest.On(addresses[0]), clitest.On(addresses[1])
	production.OK(t, "outbox", "put", "--dir", dir, "a")
	production.OK(t, "outbox", "flush", "--dir", dir)

	if r := test.Run(t, "outbox", "put", "--dir", dir, "b"); r.Code != 0 {
		t.Errorf("put: got %+v, want success", r)
	}
	r := test.Run(t, "outbox", "flush", "--dir", dir)
	wantFailure(t, r, "--accept "+node.Stats().ClusterID)

	test.OK(t, "outbox", "flush", "--dir", dir, "--accept", node.Stats().ClusterID)
	if got := test.OK(t, "scan", "--count"); got != "1\n" {
		t.Errorf("the accepted cluster has %q keys, want 1", got)
	}
}
