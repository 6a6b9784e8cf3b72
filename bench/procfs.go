package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// procUse is the resource usage of a process, from /proc.
//
// written counts the bytes that the process has passed to write system calls (wchar). The bytes
// written to the device (write_bytes) would not do: they come in whole pages, depend on the state
// of the page cache, and are 0 on tmpfs. Sockets and pipes are counted too; where that matters, the
// measurement mentions it. Neither system writes through a mapping.
//
// Resident memory includes mapped files, such as etcd's database. Anonymous memory does not.
type procUse struct {
	cpu               time.Duration
	written           uint64
	rss, anonymousRSS uint64 // bytes
	peakRSS           uint64 // bytes, since the exec or the last resetPeak
}

// useOf reads the usage of a running process. The rusage of an exited process would not do, because
// its peak memory includes the parent's memory from before the exec.
func useOf(pid int) (u procUse, err error) {
	if u.cpu, err = cpuOf(pid); err != nil {
		return u, err
	}
	if u.written, err = procField(pid, "io", "wchar:", 1); err != nil {
		return u, err
	}
	if u.rss, err = procField(pid, "status", "VmRSS:", 1024); err != nil {
		return u, err
	}
	if u.anonymousRSS, err = procField(pid, "status", "RssAnon:", 1024); err != nil {
		return u, err
	}
	u.peakRSS, err = procField(pid, "status", "VmHWM:", 1024)
	return u, err
}

// resetPeak resets the peak resident memory of a process to its current value.
func resetPeak(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)
}

// ownCPU returns the CPU time of this process, with a finer resolution than cpuOf.
func ownCPU() time.Duration {
	var r syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &r) // fails only for invalid arguments
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// ownPeak returns the peak resident memory of this process since resetOwnPeak, or 0 without /proc.
func ownPeak() uint64 {
	peak, _ := procField(os.Getpid(), "status", "VmHWM:", 1024)
	return peak
}

func resetOwnPeak() { _ = resetPeak(os.Getpid()) }

// waitsForDisk reports whether a thread of this process is in uninterruptible sleep, as in fsync.
func waitsForDisk() bool {
	threads, _ := filepath.Glob("/proc/self/task/*/stat") // the pattern is valid
	for _, path := range threads {
		stat, _ := os.ReadFile(path) // the thread may have exited
		if fields := statFields(string(stat)); len(fields) > 0 && fields[0] == "D" {
			return true
		}
	}
	return false
}

// statFields returns the fields of a stat file, starting with the third. The second field may
// contain spaces.
func statFields(stat string) []string { return strings.Fields(stat[strings.LastIndex(stat, ")")+1:]) }

// procField returns the number after a name in a file of /proc/PID.
func procField(pid int, file, name string, unit uint64) (n uint64, err error) {
	path := fmt.Sprintf("/proc/%d/%s", pid, file)
	content, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}

	_, rest, found := strings.Cut("\n"+string(content), "\n"+name)
	if !found {
		return 0, fmt.Errorf("%s has no %s", path, name)
	}
	if _, err := fmt.Sscan(rest, &n); err != nil {
		return 0, fmt.Errorf("%s: %s %w", path, name, err)
	}
	return n * unit, nil
}

// clockTick is the unit of times in /proc/PID/stat, on every architecture that Go supports.
const clockTick = 10 * time.Millisecond

// cpuOf returns the user and system time of all threads of a process.
func cpuOf(pid int) (time.Duration, error) {
	content, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}

	fields := statFields(string(content)) // the times are the 14th and the 15th field
	if len(fields) < 13 {
		return 0, fmt.Errorf("/proc/%d/stat: too short", pid)
	}
	var user, system int64
	if _, err := fmt.Sscan(fields[11]+" "+fields[12], &user, &system); err != nil {
		return 0, fmt.Errorf("/proc/%d/stat: %w", pid, err)
	}
	return time.Duration(user+system) * clockTick, nil
}

// ticks is the CPU time of the whole machine since boot.
type ticks struct{ used, stolen float64 }

// readTicks returns zeros where there is no /proc/stat.
func readTicks() ticks {
	content, _ := os.ReadFile("/proc/stat")
	return parseTicks(string(content))
}

func parseTicks(stat string) ticks {
	var user, nice, system, idle, iowait, irq, softirq, steal float64
	if _, err := fmt.Sscan(strings.TrimPrefix(stat, "cpu"),
		&user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal); err != nil {
		return ticks{}
	}
	return ticks{used: user + nice + system + irq + softirq, stolen: steal}
}

// stolenSince returns the steal time since before, as a fraction of the CPU time that the machine
// wanted.
func (t ticks) stolenSince(before ticks) float64 {
	stolen := t.stolen - before.stolen
	return stolen / max(1, stolen+t.used-before.used)
}
