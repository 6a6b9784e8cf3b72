//go:build unix && !linux

package data

import "syscall"

func killOnParentDeath(*syscall.SysProcAttr) {}
