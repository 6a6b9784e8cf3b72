//go:build !unix

package data

import (
	"errors"
	"os"
	"os/exec"
	"syscall"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// setProcessGroup does nothing, since process groups exist only on Unix. It returns true, so that
// the caller passes interrupts on to the command.
func setProcessGroup(*cli.Env, *exec.Cmd) bool { return true }

// signalGroup kills the command itself, whatever the signal.
func signalGroup(cmd *exec.Cmd, _ syscall.Signal) error {
	if err := cmd.Process.Kill(); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

func groupExists(*exec.Cmd) bool { return false }

func exitCode(p *os.ProcessState) int { return p.ExitCode() }
