package busy_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// report is what the host program prints after a phase.
type report struct {
	Calls, Failed  int
	Median, Outage time.Duration
	LastError      string
	Leads, Locked  bool
	Term, Terms    uint64
	Unready        int64
}

// host is a running host program.
type host struct {
	role    rune // L is the first leader, f one of its followers, and c a client
	address string
	cmd     *exec.Cmd
	in      io.Writer
	out     *json.Decoder
	log     string
	warned  bool // of a lack of CPU while it started; it does not repeat that for ten minutes
	report       // of the latest phase
}

type cluster struct {
	t     *testing.T
	hosts []*host
}

// start runs a member for each program, and a client if asked to.
func start(t *testing.T, programs []string, client bool, flags ...string) *cluster {
	addresses, err := freeport.Addresses(len(programs))
	require.NoError(t, err)
	c := &cluster{t: t}
	flags = append(flags, "-peers", strings.Join(addresses, ","))
	for i, program := range programs {
		c.launch('f', program, addresses[i], flags)
	}
	if client {
		c.launch('c', programs[0], "", flags)
	}
	c.readReports()
	c.phase("", 0, 5) // until a drop-in's active machine leads
	for _, h := range c.hosts {
		if h.Leads {
			h.role = 'L'
		}
		h.warned = c.namesCause(h)
		require.NoError(t, os.Truncate(h.log, 0))
	}
	return c
}

func (c *cluster) launch(role rune, program, address string, flags []string) {
	dir := c.t.TempDir()
	h := &host{role: role, address: address, log: filepath.Join(dir, "log")}
	log, err := os.OpenFile(h.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	require.NoError(c.t, err)
	defer log.Close()
	h.cmd = exec.CommandContext(c.t.Context(), program, slices.Concat(flags, []string{"-address", address, "-dir", dir})...)
	h.cmd.Stderr, h.cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	in, inErr := h.cmd.StdinPipe()
	out, outErr := h.cmd.StdoutPipe()
	require.NoError(c.t, errors.Join(inErr, outErr, h.cmd.Start()))
	h.in, h.out = in, json.NewDecoder(out)
	c.t.Cleanup(func() {
		_ = h.cmd.Wait() // the test's context has killed it
		if c.t.Failed() {
			c.t.Logf("the log of %c %s:\n%.4000s", h.role, address, c.logOf(h))
		}
	})
	c.hosts = append(c.hosts, h)
}

func (c *cluster) logOf(h *host) string {
	text, err := os.ReadFile(h.log)
	require.NoError(c.t, err)
	return string(text)
}

// namesCause reports whether a host has logged its lack of CPU.
func (c *cluster) namesCause(h *host) bool {
	return h.warned || strings.Contains(c.logOf(h), "out of CPU")
}

func (c *cluster) readReports() {
	for _, h := range c.hosts {
		require.NoError(c.t, h.out.Decode(&h.report))
	}
}

// phase keeps the hosts with the given roles busy, also after it has returned. It returns the number of
// elections.
func (c *cluster) phase(roles string, workers, seconds int) (elections uint64) {
	before := c.hosts[0].Terms
	for _, h := range c.hosts {
		fmt.Fprintln(h.in, workers*strings.Count(roles, string(h.role)), seconds)
	}
	c.readReports()
	for _, h := range c.hosts {
		if workers > 0 {
			c.t.Logf("%c: %+v", h.role, h.report)
		}
	}
	return c.hosts[0].Terms - before
}
