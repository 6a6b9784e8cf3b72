package data

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/lock"
)

// errLockLost means that the command may have run briefly without holding the lock.
var errLockLost = errors.New("the lock was lost before the command exited")

const (
	// maxGroupWait is how long the other processes of a terminated command can keep the lock
	// held. A daemon among them may ignore SIGTERM.
	maxGroupWait = time.Minute
	// groupPollInterval is the time between two checks for such processes. Only a parent learns of
	// a process's exit.
	groupPollInterval = 50 * time.Millisecond
)

// runLocked runs a command while a lock is held. When it returns, the lock can be released. If the
// lock is lost, the command gets SIGTERM, and SIGKILL after grace.
func runLocked(ctx context.Context, e *cli.Env, jobLock *lock.Lock, grace time.Duration, args []string) error {
	cmd := exec.Command(args[0], args[1:]...) //nolint:noctx // the supervisor terminates it
	cmd.Stdin = e.ChildStdin()
	cmd.Stdout = e.Stdout
	cmd.Stderr = e.ChildStderr()
	cmd.Env = append(cmd.Environ(), fmt.Sprintf("SKIFF_LOCK_TOKEN=%d", jobLock.Token()))

	signals := make(chan os.Signal, 10)
	signal.Notify(signals, append(cli.ShutdownSignals(), syscall.SIGQUIT)...)
	defer signal.Stop(signals)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	runtime.LockOSThread() // Pdeathsig fires when the starting thread exits
	defer runtime.UnlockOSThread()
	tree, err := startTree(e, cmd, e.OwnsProcess)
	if err != nil {
		return cli.Usagef("%w", err)
	}
	defer tree.close()

	s := &lockSupervisor{processTree: tree, stderr: e.Stderr, grace: grace, groupWait: maxGroupWait}
	return s.wait(signals, jobLock.Context().Done())
}

// lockSupervisor signals a command that runs under a lock, and decides when its work is over.
type lockSupervisor struct {
	*processTree
	stderr    io.Writer
	grace     time.Duration // from the loss of the lock to SIGKILL
	groupWait time.Duration // see maxGroupWait

	exited         bool // the command itself has exited
	interrupted    bool // a SIGINT has arrived
	leftToTerminal bool // a signal has arrived that the terminal also sends to the command
	lockLost       bool
	lastSent       syscall.Signal // 0, then SIGTERM, then SIGKILL
}

// wait returns the command's result once it has exited. After SIGTERM, it also waits for the
// command's other processes: a shell exits at once, while its program may still be shutting down.
func (s *lockSupervisor) wait(signals <-chan os.Signal, lost <-chan struct{}) error {
	exited := make(chan error, 1)
	go func() { exited <- s.cmd.Wait() }()
	var waitErr error
	var killTimer <-chan time.Time          // starts when the lock is lost
	var poll, groupTimeout <-chan time.Time // start when the command exits
	for !s.exited || s.lastSent == syscall.SIGTERM && s.isRunning() {
		select {
		case waitErr = <-exited:
			s.awaitSimultaneousSignal(signals)
			s.exited = true
			s.terminateRest()
			poll = time.Tick(groupPollInterval)
			groupTimeout = time.After(s.groupWait)
		case <-poll:
		case <-groupTimeout:
			if !s.lockLost { // otherwise SIGKILL is still due
				fmt.Fprint(s.stderr, "skiff: releasing the lock, although a process of the command still runs\n")
				return s.result(waitErr)
			}
		case received := <-signals:
			s.forward(received)
		case <-lost:
			lost = nil // handle the loss only once
			s.lockLost = true
			killTimer = time.After(s.grace)
			fmt.Fprintln(s.stderr, "skiff: the lock is lost; terminating the command")
			s.send(syscall.SIGTERM)
		case <-killTimer:
			s.send(syscall.SIGKILL)
		}
	}
	return s.result(waitErr)
}

// terminateRest sends SIGTERM to the processes of a command that has exited after a signal from
// elsewhere. That signal has reached the command's process group at most.
func (s *lockSupervisor) terminateRest() {
	switch code := exitCode(s.cmd.ProcessState); {
	case s.lastSent != 0:
	case s.leftToTerminal && code != 0:
		s.send(syscall.SIGTERM) // also in the group, since a script's background processes ignore SIGINT
	case code == 128+int(syscall.SIGTERM):
		s.lastSent = syscall.SIGTERM
		s.report(s.signalOtherGroups(syscall.SIGTERM))
	}
}

// awaitSimultaneousSignal briefly waits for a signal if a command has left processes behind. systemd
// signals all processes of a unit at once, so the command's exit can overtake this process's signal.
func (s *lockSupervisor) awaitSimultaneousSignal(signals <-chan os.Signal) {
	if s.lastSent != 0 || !s.isRunning() {
		return
	}
	select {
	case received := <-signals:
		s.forward(received)
	case <-time.After(groupPollInterval):
	}
}

// forward passes a shutdown signal on as SIGTERM, and a second SIGINT as SIGKILL.
func (s *lockSupervisor) forward(received os.Signal) {
	switch {
	case !s.exited && received != syscall.SIGTERM && s.sharesTerminalGroup():
		s.leftToTerminal = true // the command may choose to continue
	case s.interrupted && received == os.Interrupt:
		s.send(syscall.SIGKILL)
	default:
		s.send(syscall.SIGTERM)
	}
	s.interrupted = s.interrupted || received == os.Interrupt
}

func (s *lockSupervisor) send(sig syscall.Signal) {
	if s.lastSent != syscall.SIGKILL {
		s.lastSent = sig
	}
	s.report(s.signal(sig))
}

// report prints the error of a signal, if any. For example, the command was run with sudo.
func (s *lockSupervisor) report(err error) {
	if err != nil {
		fmt.Fprintf(s.stderr, "skiff: the command could not be killed, and is still running: %v\n", err)
	}
}

// result returns the outcome of a command that has exited. waitErr is the error of its Wait.
func (s *lockSupervisor) result(waitErr error) error {
	if code := exitCode(s.cmd.ProcessState); code != 0 {
		return cli.ExitWith(code)
	}
	if s.lockLost {
		return errLockLost
	}
	return waitErr
}
