package clitest

import (
	"flag"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// AsCommand is the environment variable that makes the test binary run as the skiff command.
const AsCommand = "SKIFF_TEST_AS_COMMAND"

// Main runs the tests of a package. In a process started by StartProcess, it runs the skiff command
// instead.
func Main(m *testing.M) {
	if os.Getenv(AsCommand) != "" {
		root.Main("")
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // under nohup, children would ignore it too
	_ = flag.Set("test.parallel", "16")                    // the tests mostly wait; the command line overrides this
	testmode.Quick()
	os.Exit(m.Run())
}

// StartProcess runs skiff with args in a child process. prepare may modify the command before it
// starts.
func StartProcess(t *testing.T, prepare func(*exec.Cmd), args ...string) *exec.Cmd {
	t.Helper()
	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(binary, args...)
	cmd.Env = append(os.Environ(), AsCommand+"=1")
	prepare(cmd)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() }) // if the test has failed
	return cmd
}

// SignalAndWait sends signals to a process, and waits for it to exit.
func SignalAndWait(t *testing.T, cmd *exec.Cmd, signals ...os.Signal) error {
	t.Helper()
	for _, s := range signals {
		if err := cmd.Process.Signal(s); err != nil {
			t.Error(err)
		}
	}
	kill := time.AfterFunc(Timeout, func() { _ = cmd.Process.Kill() })
	err := cmd.Wait()
	if !kill.Stop() {
		t.Errorf("the process did not exit within %v", Timeout)
	}
	return err
}

// BrokenPipes returns the write ends of two pipes: a full pipe that blocks every write, and a pipe
// whose reader is closed.
func BrokenPipes(t *testing.T) (full, closed *os.File) {
	t.Helper()
	fullReader, full, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := full.SetWriteDeadline(time.Now().Add(100 * time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = full.Write(make([]byte, 4096))
	}
	closedReader, closed, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = closedReader.Close()
	t.Cleanup(func() { _, _, _ = fullReader.Close(), full.Close(), closed.Close() })
	return full, closed
}
