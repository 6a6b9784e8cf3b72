package repo_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// fakeGo records its arguments. Its nth call prints the file n, and fails if that contains FAIL.
const fakeGo = `#!/bin/sh
echo "$*" >>calls
output=$(($(wc -l <calls)))
cat $output && ! grep -q FAIL $output
`

// The gate and scripts/deep repeat a package after the race detector's crash, and after nothing else.
func TestScriptsRepeatOnlyCrashes(t *testing.T) {
	testmode.OnlyFull(t)
	enterRepository(t)
	const (
		ok         = "ok  \tp\t1s\n"
		failed     = "FAIL\tp\t1s\nFAIL\n"
		failedTest = "--- FAIL: TestA (1s)\n    --- FAIL: TestA/a (1s)\n"
		crash      = "ThreadSanitizer: CHECK failed: tsan_rtl.cpp\n"

		all = "test -count=1 p q -race -faults.seed=1"
		pkg = "test -count=1 p -race -faults.seed=1"
	)
	for _, test := range []struct {
		name      string
		outputs   []string // of the calls of go
		wantCalls []string
		wantPass  bool
	}{
		{"pass", []string{ok}, []string{all}, true},
		{"failed test", []string{failedTest + failed, ok}, []string{all}, false},
		{"no package", []string{"FAIL\n"}, []string{all}, false},
		{"crash", []string{crash + failed, ok}, []string{all, pkg}, true},
		{"crash in a timer", []string{"runtime.(*timer).maybeRunChan(0x1)\n" + failed, ok}, []string{all, pkg}, true},
		{"three crashes", []string{crash + failed, crash + failed, crash + failed}, []string{all, pkg, pkg}, false},
		{"crash, then a failed test", []string{crash + failed, failedTest + failed}, []string{all, pkg}, false},
		{"crash after a failed test", []string{failedTest + crash + failed}, []string{all}, false},
		{"crash after a failed property", []string{"[rapid] failed\n" + crash + failed}, []string{all}, false},
		{"crash after a data race", []string{"WARNING: DATA RACE\n" + crash + failed}, []string{all}, false},
		{"crash after a panic", []string{"panic: nil map\n" + crash + failed}, []string{all}, false},
		{"crash beside a leak", []string{crash + "FAIL\tq\t1s\ngoleak\n" + failed}, []string{all}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			calls, passed := runWithFakeGo(t, test.outputs)
			if passed != test.wantPass || !slices.Equal(calls, test.wantCalls) {
				t.Errorf("got passed = %t after %q, want %t after %q", passed, calls, test.wantPass, test.wantCalls)
			}
		})
	}
}

// runWithFakeGo calls the function tests of scripts/tests.sh, and returns the arguments of each go
// command that it ran.
func runWithFakeGo(t *testing.T, outputs []string) (calls []string, passed bool) {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go"), []byte(fakeGo), 0o700)) //nolint:gosec // an executable
	for i, output := range outputs {
		require.NoError(t, os.WriteFile(filepath.Join(dir, fmt.Sprint(i+1)), []byte(output), 0o600))
	}
	const script = `set -euo pipefail; . "$1"; PATH=$PWD:$PATH; tests -race -faults.seed=1 p q`
	cmd := exec.CommandContext(t.Context(), "bash", "-c", script, "bash", golden.Path("scripts/tests.sh"))
	cmd.Dir = dir
	out, runErr := cmd.CombinedOutput()
	t.Logf("%q", out) // quoted, or the gate would read it as the output of this package
	recorded, err := os.ReadFile(filepath.Join(dir, "calls"))
	require.NoError(t, err)
	return strings.Split(strings.TrimSpace(string(recorded)), "\n"), runErr == nil
}
