//go:build unix && !linux

package data

import "syscall"

// killOnParentDeath does nothing: it is implemented only on Linux.
func killOnParentDeath(*syscall.SysProcAttr) {}

// onlyZombies returns false: outside of Linux containers, init reaps orphans.
func onlyZombies(int) bool { return false }
