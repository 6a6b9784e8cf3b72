package syscalls

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/process"
)

func needStrace(t *testing.T) {
	testmode.OnlyDeep(t)

	probe := exec.CommandContext(t.Context(), "strace", "-D", "--trace=none", "true")
	if output, err := probe.CombinedOutput(); err != nil {
		t.Skipf("strace does not work: %v %s", err, output)
	}
}

// machine has the data directory "data" of a single node, and the outbox "events".
type machine struct {
	t                    *testing.T
	binary, dir, address string
	acknowledged         []string // keys
}

func newMachine(t *testing.T) *machine {
	binary, err := process.Binary()
	require.NoError(t, err)
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	return &machine{t: t, binary: binary, dir: filepath.Join(t.TempDir(), "machine"), address: addresses[0]}
}

func (m *machine) reset() {
	m.acknowledged = nil
	require.NoError(m.t, os.RemoveAll(m.dir))
	require.NoError(m.t, os.Mkdir(m.dir, 0o700))
}

// command returns a command line of skiff, which is killed if it hangs.
func (m *machine) command(ctx context.Context, wrapper []string, args ...string) *exec.Cmd {
	args = slices.Concat(wrapper, []string{m.binary}, args)
	cmd := exec.CommandContext(testmode.WithHungTimeout(ctx, m.t), args[0], args[1:]...)
	cmd.Dir = m.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (m *machine) run(ctx context.Context, wrapper []string, args ...string) (output string, err error) {
	combined, err := m.command(ctx, wrapper, args...).CombinedOutput()
	return string(combined), err
}

// ask runs a client's command on the node.
func (m *machine) ask(ctx context.Context, args ...string) (output string, err error) {
	output, err = m.run(ctx, nil, append(args, "--node", m.address, "--timeout", "1m")...)
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", args[0], err, output)
	}
	return output, err
}

// withNode starts the node, calls use, and stops the node. use is canceled if the node exits.
func (m *machine) withNode(wrapper []string, use func(context.Context) error) (output string, err error) {
	var log strings.Builder
	node := m.command(m.t.Context(), wrapper, "serve", m.address, "--dir", "data")
	node.Stderr = &log
	require.NoError(m.t, node.Start())

	ctx, cancel := context.WithCancel(m.t.Context())
	exited := make(chan error)
	go func() {
		err := node.Wait()
		cancel()
		exited <- err
	}()

	err = use(ctx)
	_ = node.Process.Signal(syscall.SIGTERM) // it may have exited
	err = errors.Join(err, <-exited)
	return log.String(), err
}

// serve starts the node, writes a new key, and stops the node.
func (m *machine) serve(wrapper ...string) (string, error) {
	return m.withNode(wrapper, func(ctx context.Context) error {
		key := fmt.Sprint("key", len(m.acknowledged))
		_, err := m.ask(ctx, "put", key, "value")
		if err == nil {
			m.acknowledged = append(m.acknowledged, key)
		}
		return err
	})
}

func (m *machine) recover(wrapper ...string) (string, error) {
	return m.run(m.t.Context(), wrapper, "recover", "data", "--as-single", "--yes")
}

// keepOnlyBackup writes a key and a backup, and removes the data directory.
func (m *machine) keepOnlyBackup(wrapper ...string) (string, error) {
	m.acknowledged = append(m.acknowledged, "saved")
	output, err := m.withNode(wrapper, func(ctx context.Context) error {
		_, putErr := m.ask(ctx, "put", "saved", "value")
		_, backupErr := m.ask(ctx, "backup", "cluster.skiff")
		return errors.Join(putErr, backupErr)
	})
	return output, errors.Join(err, os.RemoveAll(filepath.Join(m.dir, "data")))
}

func (m *machine) restore(wrapper ...string) (string, error) {
	output, err := m.run(m.t.Context(), wrapper, "restore", "cluster.skiff", m.address, "--dir", "data")
	if strings.Contains(output, "the directory is complete") { // only the last sync has failed
		return output, nil
	}
	return output, err
}

// outboxPut stores an event. A printed key is acknowledged, even if the command fails afterwards.
func (m *machine) outboxPut(wrapper ...string) (string, error) {
	var keys, log strings.Builder
	put := m.command(m.t.Context(), wrapper, "outbox", "put", "--dir", "events", "--prefix", "event/", "value")
	put.Stdout, put.Stderr = &keys, &log
	err := put.Run()

	m.acknowledged = append(m.acknowledged, strings.Fields(keys.String())...)
	return log.String(), err
}

// verify starts the node, writes to it, delivers the outbox's events, and reads each acknowledged key.
func (m *machine) verify() error {
	log, err := m.withNode(nil, func(ctx context.Context) error {
		if _, err := m.ask(ctx, "put", "new", "value"); err != nil { // waits for the node
			return err
		}

		if _, err := os.Stat(filepath.Join(m.dir, "events")); err == nil {
			if _, err := m.ask(ctx, "outbox", "flush", "--dir", "events"); err != nil {
				return err
			}
		}

		for _, key := range m.acknowledged {
			if _, err := m.ask(ctx, "get", key); err != nil {
				return fmt.Errorf("want the acknowledged key %s, got: %w", key, err)
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("%w\n%s", err, log)
	}
	return nil
}
