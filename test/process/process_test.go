package process

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m)
}

func start(t *testing.T, line func([]byte), command ...string) (*Process, *os.File) {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	t.Cleanup(func() { log.Close() })
	p, err := Start(command, line, log)
	require.NoError(t, err)
	return p, log
}

func TestOutput(t *testing.T) {
	var got []string
	p, log := start(t, func(line []byte) { got = append(got, string(line)) },
		"sh", "-c", "echo one; printf tw; sleep 0.01; echo o; printf thr; echo log >&2; exit 3")
	<-p.Done()
	if exit, ok := errors.AsType[*exec.ExitError](p.Err()); !ok || exit.ExitCode() != 3 {
		t.Errorf("ended with %v, want exit code 3", p.Err())
	}
	if want := []string{"one", "two"}; !slices.Equal(got, want) {
		t.Errorf("printed %q, want %q", got, want)
	}
	if text, err := os.ReadFile(log.Name()); err != nil || string(text) != "log\n" {
		t.Errorf("logged %q, %v, want %q", text, err, "log\n")
	}
}

// A process outlives the thread on which Start was called.
func TestStartOnAThreadThatExits(t *testing.T) {
	for range 20 { // the main thread never exits, so one attempt is not enough
		started := make(chan *Process)
		go func() {
			runtime.LockOSThread() // never unlocked, so the thread exits with this goroutine
			p, err := Start([]string{"sleep", "0.02"}, func([]byte) {}, os.Stderr)
			if err != nil {
				t.Error(err)
			}
			started <- p
		}()
		p := <-started
		if p == nil {
			return
		}
		<-p.Done()
		if p.Err() != nil {
			t.Fatalf("ended with %v", p.Err())
		}
	}
}

func TestSignals(t *testing.T) {
	p, _ := start(t, func([]byte) {}, "sleep", "1000")
	if files, err := p.Files(); err != nil || files < 3 {
		t.Errorf("%d files, %v, want at least 3", files, err)
	}
	if memory, err := p.Memory(); err != nil || memory < 4096 {
		t.Errorf("%d bytes of memory, %v, want at least 4096", memory, err)
	}
	for _, s := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		require.NoError(t, p.Signal(s))
	}
	<-p.Done()
	if exit, ok := errors.AsType[*exec.ExitError](p.Err()); !ok || exit.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		t.Errorf("ended with %v, want SIGKILL", p.Err())
	}
	if err := p.Signal(syscall.SIGTERM); err != nil {
		t.Errorf("one that has ended: %v", err)
	}
}

func TestStartErrors(t *testing.T) {
	_, err := Start([]string{"/nowhere/skiff", "serve"}, func([]byte) {}, nil)
	if !errors.Is(err, os.ErrNotExist) || !strings.Contains(err.Error(), "/nowhere/skiff serve") {
		t.Errorf("got %v, want ErrNotExist with the command", err)
	}
}

func TestBinary(t *testing.T) {
	path, err := Binary()
	require.NoError(t, err)
	if again, err := Binary(); err != nil || again != path {
		t.Errorf("%s and then %s, %v, want the same path", path, again, err)
	}
	if out, err := exec.Command(path, "version").CombinedOutput(); err != nil {
		t.Errorf("%s: %v", out, err)
	}
	require.NoError(t, RemoveBinary())
	if _, err := os.Stat(filepath.Dir(path)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("it is still there: %v", err)
	}
}
