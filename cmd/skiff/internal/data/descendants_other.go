//go:build !linux

package data

import (
	"os/exec"
	"syscall"
)

// descendants finds no process: it is implemented only on Linux.
type descendants struct{ command process }

func (descendants) start(cmd *exec.Cmd, _ bool) error { return cmd.Start() }
func (descendants) close()                            {}
func (descendants) list() []process                   { return nil }

func signalEach([]process, syscall.Signal) error { return nil }
