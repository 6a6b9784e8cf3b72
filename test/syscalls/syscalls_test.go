// Package syscalls runs the skiff command on real directories, while strace fails one system call.
// The simulated disk of the crash tests bypasses the code that handles real files.
package syscalls

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/process"
)

func TestMain(m *testing.M) {
	code := m.Run()
	if err := process.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, "after the tests:", err)
		code = 1
	}
	os.Exit(code)
}

// A step runs a command. The arguments in wrapper precede it.
type step func(m *machine, wrapper ...string) (output string, err error)

// scenario is a step that fails, and the step that prepares its directory, if any.
type scenario struct {
	name         string
	before, step step
}

var scenarios = []scenario{
	{name: "first start", step: (*machine).serve},
	{name: "restart", before: (*machine).serve, step: (*machine).serve},
	{name: "recover", before: (*machine).serve, step: (*machine).recover},
	{name: "restore", before: (*machine).keepOnlyBackup, step: (*machine).restore},
	{name: "first outbox put", step: (*machine).outboxPut},
	{name: "outbox put", before: (*machine).outboxPut, step: (*machine).outboxPut},
}

// fault is a system call that fails.
type fault struct {
	call, errno string
	path        string // a pattern; if set, only the calls on that path count
}

// stateSync is a failed sync of the state store's directory.
var stateSync = fault{call: "fsync", errno: "EIO", path: "data/state/state-*"}

// strace counts per thread, and goroutines change threads. So a call can be missed, or hidden by the
// failure of another thread's Nth call. That is less likely among the few calls on one path.
var faults = []fault{
	stateSync,
	{call: "fsync", errno: "EIO", path: "data/raft/wal"},
	{call: "fsync", errno: "EIO", path: "events"},
	{call: "fsync", errno: "EIO"},
	{call: "fdatasync", errno: "ENOSPC"},
	{call: "write", errno: "ENOSPC"},
	{call: "pwrite64", errno: "ENOSPC"},
	{call: "fallocate", errno: "ENOSPC"},
	{call: "ftruncate", errno: "ENOSPC"},
	{call: "mkdirat", errno: "ENOSPC"},
	{call: "renameat", errno: "EIO"},
	{call: "unlinkat", errno: "EIO"},
	{call: "openat", errno: "EACCES"},
	{call: "newfstatat", errno: "EIO"},
	{call: "getdents64", errno: "EIO"},
	{call: "read", errno: "EIO"},
	{call: "pread64", errno: "EIO"},
	{call: "flock", errno: "ENOLCK"},
}

func TestOneFailedCallRuinsNothing(t *testing.T) {
	needStrace(t)
	for _, s := range scenarios {
		for _, f := range faults {
			t.Run(strings.TrimSpace(s.name+"/"+f.call+" "+strings.ReplaceAll(f.path, "/", " ")), func(t *testing.T) {
				t.Parallel()
				m, n := newMachine(t), 1
				for strings.Contains(m.failNthCall(s, f, n), "(INJECTED)") {
					n++
				}
				t.Logf("failed %d calls", n-1)
			})
		}
	}
}

// If the sync that follows the replacement of CURRENT fails, goleveldb removes the manifest that
// CURRENT names. The sweep can miss that call; this test cannot.
func TestFailedSyncOfCurrent(t *testing.T) {
	needStrace(t)
	m, recovery := newMachine(t), scenario{before: (*machine).serve, step: (*machine).recover}

	const attempts = 60
	for i := range attempts {
		m.failNthCall(recovery, stateSync, 3+i%2) // hits it in about 40% of the attempts

		logs, err := filepath.Glob(filepath.Join(m.dir, stateSync.path, "LOG"))
		require.NoError(t, err)
		log, err := os.ReadFile(logs[0])
		require.NoError(t, err)
		if strings.Contains(string(log), "syncDir: ") { // from setMeta in goleveldb's file_storage.go
			return
		}
	}
	t.Errorf("got no failure of that sync in %d attempts, want one", attempts)
}

// restoreAdvice matches the advice to give up a directory, and retryAdvice what must precede it.
var (
	restoreAdvice = regexp.MustCompile(`restore a backup|needs a backup|or a backup`)
	retryAdvice   = regexp.MustCompile(`check the disk`)
)

// failNthCall runs a scenario in an empty directory, and fails the nth call of its step. If the step
// fails, it must work when it is repeated. It returns the output of the first attempt and of strace.
func (m *machine) failNthCall(s scenario, f fault, n int) (output string) {
	m.reset()
	if s.before != nil {
		if output, err := s.before(m); err != nil {
			m.t.Fatalf("prepare the directory: %v\n%s", err, output)
		}
	}

	// With -D, the command is the child of this process, and gets its signals.
	strace := []string{
		"strace", "-D", "-f", "-qq", "-y", "--seccomp-bpf", "--failed-only", "--signal=none",
		"--trace=" + f.call, fmt.Sprintf("--inject=%s:error=%s:when=%d", f.call, f.errno, n),
	}
	if f.path != "" {
		paths, err := filepath.Glob(filepath.Join(m.dir, f.path))
		require.NoError(m.t, err)
		if len(paths) == 0 {
			return ""
		}
		strace = append(strace, "-P", paths[0])
	}

	output, err := s.step(m, strace...)
	for line := range strings.Lines(output) {
		if strings.HasPrefix(line, "panic: ") || restoreAdvice.MatchString(line) && !retryAdvice.MatchString(line) {
			m.t.Errorf("call %d: got %q, want the advice to check the disk\n%s", n, line, output)
		}
	}

	if err != nil {
		if again, err := s.step(m); err != nil {
			m.t.Errorf("call %d: the next attempt gives %v, want success\n%s\nthe first attempt:\n%s", n, err, again, output)
			return output
		}
	}
	if err := m.verify(); err != nil {
		m.t.Errorf("call %d: %v\nthe first attempt:\n%s", n, err, output)
	}
	return output
}
