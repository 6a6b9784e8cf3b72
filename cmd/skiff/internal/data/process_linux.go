package data

import "syscall"

// killOnParentDeath makes the kernel kill a child process when the thread that started it exits,
// for example because this process is killed.
func killOnParentDeath(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGKILL }
