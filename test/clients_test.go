package test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/process"
)

// client is a process of test/client, which writes and watches. Its methods are called by the test's goroutine.
type client struct {
	t       testing.TB
	name    string // includes the version
	process *process.Process
	log     *os.File

	mu       sync.Mutex
	wrote    int
	notified int // progress notifications of the idle watch
	stopped  bool
	saw      map[string]int // writes of each client
	changed  chan struct{}  // signaled after each change
}

// startClient starts a client that connects to the first of the addresses first. command is the
// program with its flags.
func startClient(t testing.TB, command []string, name string, addresses ...string) *client {
	t.Helper()
	log, err := os.Create(filepath.Join(t.ArtifactDir(), "client-"+name+".log"))
	require.NoError(t, err)
	c := &client{t: t, name: name, log: log, saw: map[string]int{}, changed: make(chan struct{}, 1)}
	c.process, err = process.Start(slices.Concat(command, []string{name}, addresses), c.handleOutput, log)
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := c.process.Signal(syscall.SIGKILL); err != nil {
			t.Error(err)
		}
		<-c.process.Done()
		_ = log.Close()
	})
	return c
}

// handleOutput handles a line of the client's output.
func (c *client) handleOutput(line []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var name string
	var n int
	switch text := string(line); {
	case text == "stopped":
		c.stopped = true
	case strings.HasPrefix(text, "wrote "):
		_, _ = fmt.Sscanf(text, "wrote %d", &c.wrote)
	case strings.HasPrefix(text, "notified "):
		_, _ = fmt.Sscanf(text, "notified %d", &c.notified)
	default:
		if _, err := fmt.Sscanf(text, "saw %s %d", &name, &n); err != nil {
			c.t.Errorf("the client of %s prints %q", c.name, text)
		}
		c.saw[name] = n
	}
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// await waits until ready returns true. ready is called with the mutex held. during describes the
// current phase, for failure messages.
func (c *client) await(during string, ready func() bool) {
	c.t.Helper()
	for ctx := testmode.Context(c.t); ; {
		c.mu.Lock()
		is, wrote, notified := ready(), c.wrote, c.notified
		c.mu.Unlock()
		if is {
			return
		}
		select {
		case <-c.changed:
		case <-c.process.Done():
			log, _ := os.ReadFile(c.log.Name())
			c.t.Fatalf("%s, the client of %s fails: %v: %s", during, c.name, c.process.Err(), log)
		case <-ctx.Done():
			c.t.Fatalf("%s, the client of %s gets no further than to %d writes and %d progress notifications",
				during, c.name, wrote, notified)
		}
	}
}

// more waits for some more writes.
func (c *client) more(during string, n int) {
	c.t.Helper()
	c.mu.Lock()
	target := c.wrote + n
	c.mu.Unlock()
	c.await(during, func() bool { return c.wrote >= target })
}

// moreNotifications waits for some more progress notifications of the idle watch.
func (c *client) moreNotifications(during string, n int) {
	c.t.Helper()
	c.mu.Lock()
	target := c.notified + n
	c.mu.Unlock()
	c.await(during, func() bool { return c.notified >= target })
}

// stop stops the writes. The watch keeps running.
func (c *client) stop() {
	c.t.Helper()
	require.NoError(c.t, c.process.Signal(syscall.SIGTERM))
	c.await("at the end", func() bool { return c.stopped })
}

// end waits for the process to exit, after the key "end" was written.
func (c *client) end() {
	c.t.Helper()
	select {
	case <-c.process.Done():
	case <-testmode.Context(c.t).Done():
		c.t.Fatalf("the watch of the client of %s does not return the last write", c.name)
	}
	if err := c.process.Err(); err != nil {
		log, _ := os.ReadFile(c.log.Name())
		c.t.Fatalf("the client of %s fails at the end: %v: %s", c.name, err, log)
	}
}
