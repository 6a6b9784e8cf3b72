package sandbox_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/sandbox"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

// A test that is killed leaves no process and no mount behind.
func TestKilledTests(t *testing.T) {
	if os.Getpid() != 1 {
		t.Skip("this process may not make namespaces")
	}
	dir := t.TempDir()
	if os.Getenv("SKIFF_TEST_HANGS") != "" {
		hang(t)
	}

	tests := exec.Command("/proc/self/exe", "-test.run", "^TestKilledTests$")
	tests.Env = append(os.Environ(), "SKIFF_TEST_HANGS=1", "TMPDIR="+dir)
	out, err := tests.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, tests.Start())
	lines := bufio.NewReader(out)
	if line, err := lines.ReadString('\n'); line != "hangs\n" {
		t.Fatalf("the first line is %q, %v, want 'hangs'", line, err)
	}

	require.NoError(t, tests.Process.Kill())
	// The output reaches EOF once all processes have closed the pipe.
	if rest, err := io.ReadAll(lines); len(rest) != 0 || err != nil {
		t.Errorf("after the kill, the output is %q, %v, want none", rest, err)
	}
	_ = tests.Wait() // it was killed

	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil || strings.Contains(string(mounts), dir) {
		t.Errorf("mounts are left: %s, %v", mounts, err)
	}
}

// hang mounts a disk, starts a process, and never returns.
func hang(t *testing.T) {
	require.NoError(t, syscall.Mount("tmpfs", t.TempDir(), "tmpfs", 0, ""))
	child := exec.Command("sleep", "infinity")
	child.Stdout = os.Stdout
	require.NoError(t, child.Start())
	fmt.Println("hangs")
	_ = child.Wait()
}
