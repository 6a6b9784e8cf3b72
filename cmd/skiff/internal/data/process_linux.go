package data

import (
	"bytes"
	"os"
	"strconv"
	"syscall"
)

// killOnParentDeath makes the kernel kill a child process when the thread that started it exits,
// for example because this process is killed.
func killOnParentDeath(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGKILL }

// onlyZombies reports whether all processes of a group have exited, but are not reaped. They stay
// for ever in a container whose first process reaps no orphans. It returns false in any doubt.
func onlyZombies(group int) bool {
	entries, _ := os.ReadDir("/proc")
	found := false
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if pgid, _ := syscall.Getpgid(pid); pgid != group {
			continue
		}
		if !isZombie(pid) {
			return false
		}
		found = true
	}
	return found
}

// isZombie reports whether all threads of a process have exited. The state alone is that of the
// main thread, which can exit before the others.
func isZombie(pid int) bool {
	status, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	return bytes.Contains(status, []byte("\nState:\tZ")) && bytes.Contains(status, []byte("\nThreads:\t1\n"))
}
