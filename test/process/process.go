// Package process runs nodes as skiff processes, which can be killed and paused, and reads their
// output.
package process

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
)

// Process is a running or exited child process. Its methods may be called concurrently.
type Process struct {
	cmd  *exec.Cmd
	done chan struct{}
	err  error // result; set before done is closed
}

// Start runs a command. It passes each line of standard output to line, and writes standard error
// to log. The child is killed when this process exits, for whatever reason.
func Start(command []string, line func([]byte), log *os.File) (*Process, error) {
	cmd := exec.Command(command[0], command[1:]...)
	stdout := &lines{each: line}
	cmd.Stdout, cmd.Stderr = stdout, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p, started := &Process{cmd: cmd, done: make(chan struct{})}, make(chan error)
	go func() {
		// The kernel kills the child when the thread that started it exits. Without the lock,
		// another goroutine could take over that thread and terminate it, as netlab.Host.On does.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(p.done)
		err := cmd.Start()
		started <- err
		if err == nil {
			p.err = cmd.Wait()
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd, err)
	}
	return p, nil
}

// Done returns a channel that is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Err returns the result of the process, once Done is closed. nil means exit code 0.
func (p *Process) Err() error { return p.err }

// Signal sends a signal to the process. It does nothing if the process has exited.
func (p *Process) Signal(s syscall.Signal) error {
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("send %v to process %d: %w", s, p.cmd.Process.Pid, err)
	}
	return nil
}

// Files returns the number of open file descriptors.
func (p *Process) Files() (int, error) {
	entries, err := os.ReadDir(p.proc("fd"))
	return len(entries), err
}

// Memory returns the size of the resident set in bytes.
func (p *Process) Memory() (int64, error) {
	statm, err := os.ReadFile(p.proc("statm"))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(statm))
	if len(fields) < 2 {
		return 0, fmt.Errorf("%s holds %q", p.proc("statm"), statm)
	}
	pages, err := strconv.ParseInt(fields[1], 10, 64)
	return pages * int64(os.Getpagesize()), err
}

func (p *Process) proc(file string) string {
	return filepath.Join("/proc", strconv.Itoa(p.cmd.Process.Pid), file)
}
