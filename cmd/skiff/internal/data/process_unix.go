//go:build unix

package data

import (
	"errors"
	"os"
	"os/exec"
	"syscall"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// setProcessGroup configures cmd to start in its own process group, so that signalGroup also
// reaches its descendants. If standard input is a terminal, it leaves cmd in this process's group
// and returns false: only the foreground group can read from the terminal. In both cases, Linux
// kills cmd if this process dies.
func setProcessGroup(e *cli.Env, cmd *exec.Cmd) bool {
	own := !cli.IsTerminal(e.Stdin)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: own}
	killOnParentDeath(cmd.SysProcAttr)
	return own
}

// signalGroup sends a signal to cmd, or to its process group if it has its own. It is not an error
// if the command has already exited.
func signalGroup(cmd *exec.Cmd, signal syscall.Signal) error {
	send := cmd.Process.Signal
	if cmd.SysProcAttr.Setpgid {
		send = func(os.Signal) error { return syscall.Kill(-cmd.Process.Pid, signal) }
	}
	err := send(signal)
	if errors.Is(err, os.ErrProcessDone) || errors.Is(err, syscall.ESRCH) {
		return nil
	}
	return err
}

// groupExists reports whether cmd has its own process group, and a process of that group still
// runs.
func groupExists(cmd *exec.Cmd) bool {
	return cmd.SysProcAttr.Setpgid && syscall.Kill(-cmd.Process.Pid, 0) == nil && !onlyZombies(cmd.Process.Pid)
}

// exitCode returns the exit code of a process. As in shells, death by a signal is 128 plus the
// signal number.
func exitCode(p *os.ProcessState) int {
	if status, ok := p.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return 128 + int(status.Signal())
	}
	return p.ExitCode()
}
