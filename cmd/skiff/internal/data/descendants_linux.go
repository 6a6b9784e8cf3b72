package data

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// descendants finds a command's descendants in /proc, in whichever process group they are.
//
// A process whose parent exits gets a new parent, and /proc then no longer shows its origin. So
// descendants remembers each process that it has seen. It can also make this process the new parent
// of all such orphans (PR_SET_CHILD_SUBREAPER in prctl(2)), and then misses none.
type descendants struct {
	command process
	seen    map[processID]bool // true for a descendant, false for a process from before the command

	stopAdopting func() // nil unless this process adopts orphans
}

// start starts cmd, and makes this process adopt orphans if adopt is set.
func (d *descendants) start(cmd *exec.Cmd, adopt bool) error {
	d.seen = map[processID]bool{}
	if adopt = adopt && unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == nil; adopt {
		for _, p := range listProcesses() { // a script's "exec skiff" passes its children on
			d.seen[p.processID] = false
		}
	}

	if err := cmd.Start(); err != nil {
		return err
	}
	d.command, _ = readProcess(cmd.Process.Pid) // without /proc, there are no descendants
	d.seen[d.command.processID] = true

	if adopt {
		ctx, cancel := context.WithCancel(context.Background())
		var reaping sync.WaitGroup
		reaping.Go(func() { reapOrphans(ctx, cmd.Process.Pid) })
		d.stopAdopting = func() { cancel(); reaping.Wait() }
	}
	return nil
}

func (d *descendants) close() {
	if d.stopAdopting != nil {
		_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0) // it has succeeded before
		d.stopAdopting()
	}
}

// list returns the command and its descendants, except for those that have exited.
func (d *descendants) list() (running []process) {
	children := map[int][]process{}
	var queue []process
	for _, p := range listProcesses() {
		isDescendant, isKnown := d.seen[p.processID]
		isAdopted := !isKnown && d.stopAdopting != nil && p.parent == os.Getpid()
		if isDescendant || isAdopted || p.group == d.command.pid {
			queue = append(queue, p)
		} else {
			children[p.parent] = append(children[p.parent], p)
		}
	}

	for ; len(queue) > 0; queue = queue[1:] {
		p := queue[0]
		d.seen[p.processID] = true
		queue = append(queue, children[p.pid]...)
		if !p.exited {
			running = append(running, p)
		}
	}
	return running
}

// signalEach sends a signal to each process. It is not an error if one has exited.
func signalEach(processes []process, sig syscall.Signal) (err error) {
	for _, p := range processes {
		if killErr := syscall.Kill(p.pid, sig); killErr != nil && !errors.Is(killErr, syscall.ESRCH) {
			err = fmt.Errorf("process %d: %w", p.pid, killErr)
		}
	}
	return err
}

// reapInterval is the least time between two searches for orphans that have exited.
const reapInterval = 100 * time.Millisecond

// reapOrphans removes the zombies of adopted processes until ctx is done. It leaves the command to
// [exec.Cmd.Wait].
func reapOrphans(ctx context.Context, command int) {
	exits := make(chan os.Signal, 1)
	signal.Notify(exits, syscall.SIGCHLD)
	defer signal.Stop(exits)

	for syncutil.Sleep(ctx, reapInterval) {
		for _, p := range listProcesses() {
			if p.exited && p.parent == os.Getpid() && p.pid != command {
				_, _ = syscall.Wait4(p.pid, nil, syscall.WNOHANG, nil) // nobody needs its exit code
			}
		}

		select {
		case <-exits:
		case <-ctx.Done():
		}
	}
}

// listProcesses returns the entries of /proc. It returns none if /proc belongs to another PID
// namespace, whose numbers mean other processes.
func listProcesses() (all []process) {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return nil
	}

	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil {
			if p, exists := readProcess(pid); exists {
				all = append(all, p)
			}
		}
	}
	return all
}

// readProcess parses /proc/PID/stat, such as "812 (a name) S 790 812 ...". See proc_pid_stat(5).
func readProcess(pid int) (_ process, exists bool) {
	// These are indexes of the fields after the name.
	const state, parent, group, threads, started = 0, 1, 2, 17, 19

	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) <= started {
		return process{pid: pid}, false
	}

	p := process{processID: processID{pid, fields[started]}}
	p.parent, _ = strconv.Atoi(fields[parent])
	p.group, _ = strconv.Atoi(fields[group])
	p.exited = fields[state] == "Z" && fields[threads] == "1" // the main thread can exit before the others
	return p, true
}
