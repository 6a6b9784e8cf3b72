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
	// maxGroupWait is how long the rest of a terminated command's process group can keep the lock
	// held. A daemon in the group may ignore SIGTERM.
	maxGroupWait = time.Minute
	// groupPollInterval is the time between two checks for a process group. Only a parent learns of
	// a process's exit.
	groupPollInterval = 50 * time.Millisecond
)

// runLocked runs a command while a lock is held. When it returns, the lock can be released. If the
// lock is lost, the command gets SIGTERM, and SIGKILL after grace.
func runLocked(ctx context.Context, e *cli.Env, held *lock.Lock, grace time.Duration, args []string) error {
	cmd := exec.Command(args[0], args[1:]...) //nolint:noctx // the supervisor terminates it
	cmd.Stdin = e.ChildStdin()
	cmd.Stdout = e.Stdout
	cmd.Stderr = e.ChildStderr()
	cmd.Env = append(cmd.Environ(), fmt.Sprintf("SKIFF_LOCK_TOKEN=%d", held.Token()))
	ownGroup := setProcessGroup(e, cmd)
	signals := make(chan os.Signal, 10)
	signal.Notify(signals, append(cli.ShutdownSignals(), syscall.SIGQUIT)...)
	defer signal.Stop(signals)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	runtime.LockOSThread() // Pdeathsig fires when the starting thread exits
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return cli.Usagef("%w", err)
	}
	s := &lockSupervisor{cmd: cmd, ownGroup: ownGroup, stderr: e.Stderr, grace: grace, groupWait: maxGroupWait}
	return s.wait(signals, held.Context().Done())
}

// lockSupervisor signals a command that runs under a lock, and decides when its work is over.
type lockSupervisor struct {
	cmd       *exec.Cmd // has been started
	ownGroup  bool      // false if cmd shares the terminal's process group
	stderr    io.Writer
	grace     time.Duration // from the loss of the lock to SIGKILL
	groupWait time.Duration // see maxGroupWait

	interrupted bool // a SIGINT has arrived
	lockLost    bool
	lastSent    syscall.Signal // 0, then SIGTERM, then SIGKILL
}

// wait returns the command's result once it has exited. After SIGTERM, it also waits for the
// command's process group: a shell exits at once, while its program may still be shutting down.
func (s *lockSupervisor) wait(signals <-chan os.Signal, lost <-chan struct{}) error {
	exited := make(chan error, 1)
	go func() { exited <- s.cmd.Wait() }()
	var waitErr error
	var killTimer <-chan time.Time          // starts when the lock is lost
	var poll, groupTimeout <-chan time.Time // start when the command exits
	for running := true; running || s.groupIsShuttingDown(); {
		select {
		case waitErr = <-exited:
			running = false
			s.awaitSimultaneousSignal(signals)
			poll = time.Tick(groupPollInterval)
			groupTimeout = time.After(s.groupWait)
		case <-poll:
		case <-groupTimeout:
			if !s.lockLost { // otherwise SIGKILL is still due
				fmt.Fprintf(s.stderr, "skiff: releasing the lock, although process group %d still runs\n", s.cmd.Process.Pid)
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

// groupIsShuttingDown reports whether processes of a command that has exited still run after a
// SIGTERM. The signal may have come from elsewhere.
func (s *lockSupervisor) groupIsShuttingDown() bool {
	diedOfSIGTERM := exitCode(s.cmd.ProcessState) == 128+int(syscall.SIGTERM)
	terminated := s.lastSent == syscall.SIGTERM || s.lastSent == 0 && diedOfSIGTERM
	return terminated && groupExists(s.cmd)
}

// awaitSimultaneousSignal briefly waits for a signal if a command has left processes behind. systemd
// signals all processes of a unit at once, so the command's exit can overtake this process's signal.
func (s *lockSupervisor) awaitSimultaneousSignal(signals <-chan os.Signal) {
	if s.lastSent != 0 || !groupExists(s.cmd) {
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
	case !s.ownGroup && received != syscall.SIGTERM:
		// The terminal signals the command too, which may choose to continue.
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
	if err := signalGroup(s.cmd, sig); err != nil { // for example, a command run with sudo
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
