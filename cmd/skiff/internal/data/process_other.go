//go:build !unix

package data

import (
	"errors"
	"os"
	"os/exec"
	"syscall"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// Without process groups and signals, signalGroup can only kill the command itself.
func setProcessGroup(*cli.Env, *exec.Cmd) bool { return true }

func signalGroup(cmd *exec.Cmd, _ syscall.Signal) error {
	if err := cmd.Process.Kill(); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

func groupExists(*exec.Cmd) bool { return false }

func exitCode(p *os.ProcessState) int { return p.ExitCode() }
