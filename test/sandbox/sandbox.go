// Package sandbox runs tests in their own mount and PID namespaces. However the tests exit, the
// kernel then removes their processes, mounts and network namespaces.
package sandbox

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
)

// inside is the environment variable that marks the process inside the namespaces.
const inside = "SKIFF_TEST_SANDBOX"

// Run runs tests, such as [testing.M.Run], in a child process with new namespaces, and returns the
// exit code. Call it in TestMain. If this process may not create namespaces, as without root and in
// most containers, Run runs the tests directly.
func Run(tests func() int) int {
	if os.Getuid() != 0 {
		return tests()
	}
	if os.Getenv(inside) == "" {
		code, err := runChild()
		if errors.Is(err, syscall.EPERM) {
			return tests()
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "run the tests in a sandbox:", err)
		}
		return code
	}
	if err := errors.Join(os.Unsetenv(inside), mounts()); err != nil {
		fmt.Fprintln(os.Stderr, "prepare the sandbox of the tests:", err)
		return 1
	}
	active = true
	return tests()
}

// Active reports whether this process runs in the namespaces that [Run] has created.
func Active() bool { return active }

var active bool // set before the tests start

// runChild re-executes this program in new namespaces. An error means that the child did not exit
// normally.
func runChild() (code int, err error) {
	// The kernel kills the child when the thread that started it exits.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	signal.Notify(make(chan os.Signal, 1), syscall.SIGINT, syscall.SIGQUIT) // a terminal sends them to the child too
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), inside+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS, // also makes the child's mounts private
		Pdeathsig:    syscall.SIGKILL,
	}
	err = cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		return exit.ExitCode(), nil
	}
	if err != nil {
		return 1, err
	}
	return 0, nil
}

// mounts mounts a new /proc and /run/netns, which hide the machine's processes and network
// namespaces.
func mounts() error {
	const netns = "/run/netns" // where the ip tool keeps named namespaces
	if err := os.MkdirAll(netns, 0o755); err != nil {
		return err
	}
	return errors.Join(
		os.NewSyscallError("mount /proc", syscall.Mount("proc", "/proc", "proc", 0, "")),
		os.NewSyscallError("mount "+netns, syscall.Mount("tmpfs", netns, "tmpfs", 0, "")),
	)
}
