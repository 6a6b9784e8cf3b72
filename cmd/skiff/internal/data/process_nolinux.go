//go:build unix && !linux

package data

import "syscall"

// killOnParentDeath does nothing: it is implemented only on Linux.
func killOnParentDeath(*syscall.SysProcAttr) {}
