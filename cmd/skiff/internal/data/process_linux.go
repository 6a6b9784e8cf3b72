package data

import "syscall"

// killOnParentDeath makes the kernel kill a child process when the thread that started it exits,
// for example because this process is killed.
func killOnParentDeath(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGKILL }

// onlyZombies reports whether all processes of a group have exited, but are not reaped. They stay
// for ever in a container whose first process reaps no orphans. It returns false in any doubt.
func onlyZombies(group int) bool {
	found := false
	for _, p := range listProcesses() {
		if p.group == group && !p.exited {
			return false
		}
		found = found || p.group == group
	}
	return found
}
