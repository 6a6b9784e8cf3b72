package data

import (
	"cmp"
	"os/exec"
	"slices"
	"syscall"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// processTree is a started command and the processes that it starts. On Linux those are all its
// descendants. Elsewhere they are its process group, if it has its own. It is not safe for
// concurrent use.
type processTree struct {
	cmd         *exec.Cmd
	ownGroup    bool // false if cmd shares the terminal's process group
	descendants descendants
}

// processID identifies a process, also after its PID has been reused.
type processID struct {
	pid     int
	started string // in clock ticks since boot
}

// process is an entry of /proc.
type process struct {
	processID
	parent, group int
	exited        bool // a zombie
}

// startTree starts cmd. If adopt is set, the tree also keeps the processes whose parent has exited;
// this process must then start no other command. The caller must call close, and must stay on its
// OS thread until cmd has exited: Pdeathsig fires when the starting thread exits.
func startTree(e *cli.Env, cmd *exec.Cmd, adopt bool) (*processTree, error) {
	t := &processTree{cmd: cmd, ownGroup: setProcessGroup(e, cmd)}
	return t, t.descendants.start(cmd, adopt)
}

// close stops tracking the processes, and leaves them running.
func (t *processTree) close() { t.descendants.close() }

// signal sends a signal to all processes. It is not an error if they have exited.
func (t *processTree) signal(sig syscall.Signal) error {
	// The list comes first, because the command's exit hides whose children they were. The command
	// gets the signal before its children, or a script would go on to its next step.
	all := t.descendants.list()
	err := signalGroup(t.cmd, sig)

	gotSignal := func(p process) bool { return p.pid == t.cmd.Process.Pid || t.ownGroup && t.isInGroup(p) }
	err = cmp.Or(err, signalEach(slices.DeleteFunc(all, gotSignal), sig))

	// A process can fork between the list and its signal. After SIGTERM, the new process may be part
	// of a graceful shutdown.
	for i := 0; sig == syscall.SIGKILL && i < killRepeats; i++ {
		_ = signalEach(t.descendants.list(), sig) // the first round has reported any lack of permission
	}
	return err
}

// killRepeats is how often SIGKILL goes to the descendants again.
const killRepeats = 3

// signalOtherGroups sends a signal to the processes that have left the command's process group.
func (t *processTree) signalOtherGroups(sig syscall.Signal) error {
	return signalEach(slices.DeleteFunc(t.descendants.list(), t.isInGroup), sig)
}

func (t *processTree) isInGroup(p process) bool { return p.group == t.descendants.command.group }

// sharesTerminalGroup reports whether the terminal's signals reach the command. A command such as
// timeout(1) moves to a process group of its own.
func (t *processTree) sharesTerminalGroup() bool {
	hasLeft := func(p process) bool { return p.pid == t.cmd.Process.Pid && p.group == p.pid }
	return !t.ownGroup && !slices.ContainsFunc(t.descendants.list(), hasLeft)
}

// isRunning reports whether a process is left, after the command has exited.
func (t *processTree) isRunning() bool { return len(t.descendants.list()) > 0 || groupExists(t.cmd) }
