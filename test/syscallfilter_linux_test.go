//go:build amd64 || arm64

package test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Both units work under a seccomp filter built from their SystemCallFilter. The filter is stricter
// than systemd's: any other call kills the process, instead of failing with EPERM.
func TestSystemdSystemCallFilter(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip(err)
	}
	allowed := map[string]map[string]uint32{}
	for _, unit := range []string{"skiff.service", "skiff-backup.service"} {
		allowed[unit] = allowedCalls(t, unit)
	}
	runUnits(t, func(unit string, cmd *exec.Cmd) *exec.Cmd { return underFilter(t, allowed[unit], cmd) })

	// Check that the filter works: a node dies if a system call that it needs is removed.
	calls := allowed["skiff.service"]
	delete(calls, "fsync")
	cmd := underFilter(t, calls,
		newMachines(t, 3, 3)[0].command("skiff.service", settings(t, "skiff.service", "ExecStart")[0], "PATH="+os.Getenv("PATH")))
	require.NoError(t, cmd.Start())
	defer time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() }).Stop()
	waitErr := cmd.Wait()
	if cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGSYS {
		t.Errorf("without fsync: got %v, want SIGSYS", waitErr)
	}
}

// allowedCalls returns the numbers of the system calls that a unit allows, by name.
func allowedCalls(t *testing.T, unit string) map[string]uint32 {
	t.Helper()
	dir := strings.TrimSpace(shell(t, ".", "go list -f {{.Dir}} golang.org/x/sys/unix"))
	constants, err := os.ReadFile(filepath.Join(dir, "zsysnum_linux_"+runtime.GOARCH+".go"))
	require.NoError(t, err)
	numbers := map[string]uint32{}
	for _, m := range regexp.MustCompile(`SYS_(\w+) += (\d+)`).FindAllStringSubmatch(string(constants), -1) {
		number, _ := strconv.ParseUint(m[2], 10, 32)
		numbers[strings.ToLower(m[1])] = uint32(number)
	}

	allowed := map[string]uint32{}
	for _, filter := range settings(t, unit, "SystemCallFilter") {
		list, deny := strings.CutPrefix(filter, "~")
		for _, name := range expandCalls(t, strings.Fields(list)) {
			if number, exists := numbers[name]; exists && !deny {
				allowed[name] = number
			} else {
				delete(allowed, name)
			}
		}
	}
	return allowed
}

// expandCalls replaces each group, such as @system-service, by its system calls.
func expandCalls(t *testing.T, names []string) (calls []string) {
	for _, name := range names {
		if !strings.HasPrefix(name, "@") {
			calls = append(calls, name)
			continue
		}
		members := shell(t, ".", `systemd-analyze syscall-filter "$1" | grep -v '#' | tail -n +2`, name)
		calls = append(calls, expandCalls(t, strings.Fields(members))...)
	}
	return calls
}

// filterVariable is the environment variable that makes the test binary install a filter, and
// execute its arguments.
const filterVariable = "SKIFF_TEST_ALLOWED_CALLS"

func underFilter(t *testing.T, allowed map[string]uint32, cmd *exec.Cmd) *exec.Cmd {
	numbers, err := json.Marshal(slices.Collect(maps.Values(allowed)))
	require.NoError(t, err)
	filtered := exec.Command("/proc/self/exe", append([]string{cmd.Path}, cmd.Args[1:]...)...)
	filtered.Dir, filtered.Env = cmd.Dir, append(cmd.Env, filterVariable+"="+string(numbers))
	return filtered
}

// init runs on the main thread, whose filter the new program inherits.
func init() {
	var allowed []uint32
	if json.Unmarshal([]byte(os.Getenv(filterVariable)), &allowed) != nil {
		return
	}

	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // loads the call's number
	for _, number := range allowed {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: number, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_KILL_PROCESS})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
	if err == nil {
		if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); errno != 0 {
			err = errno
		}
	}
	if err == nil {
		err = syscall.Exec(os.Args[1], os.Args[1:], os.Environ())
	}

	fmt.Fprintln(os.Stderr, "run a command under a seccomp filter:", err)
	os.Exit(1)
}
