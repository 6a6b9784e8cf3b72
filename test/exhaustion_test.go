package test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/cluster"
	"github.com/skiffdb/skiff/test/process"
)

// One client reads a large value hundreds of times concurrently, from nodes with little memory. The
// nodes and other clients continue to work.
func TestLargeReadsWithLittleMemory(t *testing.T) {
	if process.Race {
		t.Skip("the race detector needs more")
	}
	t.Parallel()

	c := cluster.New(t, cluster.Options{Flags: small, Limit: "-v 3000000"})
	require.NoError(t, c.Client().Put([]byte("large"), make([]byte, 8<<20), nil))
	greedy, err := skiff.Dial(t.Context(), []string{c.Address(0), c.Address(1), c.Address(2)}, skiff.DialOptions{})
	require.NoError(t, err)

	l := newLedger()
	stop := l.write("meanwhile", c.Client())
	defer stop()

	var readers sync.WaitGroup
	for range 400 {
		readers.Go(func() { _, _ = greedy.Get([]byte("large"), nil) })
	}
	l.await(t, 100)
	readers.Wait()
	l.await(t, 100)

	if err := greedy.Close(); err != nil {
		t.Error(err)
	}
}

// A node can still open its files when clients open more connections than its file descriptor
// limit.
func TestMoreConnectionsThanDescriptors(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Options{Flags: withLog(100_000, 20), Limit: "-n 128"})
	l := newLedger()
	stop := l.write("meanwhile", c.Client())
	defer stop()
	for range 200 {
		for _, i := range c.Members() {
			conn, err := net.Dial("tcp", c.IP(i)+":9490")
			if err != nil {
				continue
			}
			defer conn.Close() //nolint:errcheck // nothing was written
		}
	}
	writeMegabytes(t, c.Client(), 30) // creates tables, which need file descriptors
	l.await(t, 100)
}

// More clients poll the nodes' HTTP servers than the file descriptor limit allows, each over its
// own keep-alive connection. The nodes can still open their files, and respond to a probe.
func TestMoreProbesThanDescriptors(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Options{Flags: append(withLog(100_000, 20), "--http", "0.0.0.0:9489"), Limit: "-n 128"})
	l := newLedger()
	stop := l.write("meanwhile", c.Client())
	defer stop()

	ctx, end := context.WithCancel(t.Context())
	var probes sync.WaitGroup
	defer probes.Wait()
	defer end()
	for range 150 {
		for _, i := range c.Members() {
			url := "http://" + c.IP(i) + ":9489/readyz"
			probes.Go(func() {
				client := http.Client{Transport: &http.Transport{}} // with a connection of its own
				defer client.CloseIdleConnections()
				for ctx.Err() == nil {
					_ = probe(ctx, &client, url) // the server may evict the connection
					time.Sleep(200 * time.Millisecond)
				}
			})
		}
	}

	writeMegabytes(t, c.Client(), 30) // creates tables, which need file descriptors
	l.await(t, 100)
	end()
	probes.Wait()

	for _, i := range c.Members() {
		if err := probe(t.Context(), &http.Client{Transport: &http.Transport{DisableKeepAlives: true}},
			"http://"+c.IP(i)+":9489/readyz"); err != nil {
			t.Errorf("node %d: %v", i, err)
		}
	}
}

// probe sends a request, and returns an error unless the node is ready.
func probe(ctx context.Context, client *http.Client, url string) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	answer, err := client.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close() //nolint:errcheck // it was read
	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", answer.Status, text)
	}
	return err
}

// A log that is not read blocks neither writes nor elections.
func TestBlockedLogOutput(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Options{Flags: append([]string{"--log-level", "debug"}, small...), NobodyReads: true})
	l := newLedger()
	stop := l.write("meanwhile", c.Client())
	defer stop()
	for range 2 {
		l.await(t, 100)
		leader := c.Leader()
		c.Kill(leader)
		l.await(t, 100)
		c.Restart(leader)
		c.Settle(leader)
	}
}
