package faults_test

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

var planted = flag.Bool("faults.planted", false, "test that the suite finds bugs that are planted for it; takes minutes")

var plantedEvery = flag.Uint64("faults.every", 1, "plant only every nth bug; -faults.seed decides which")

// bug is a source mutation that breaks a guarantee, and the failure that the suite must report for
// it.
type bug struct {
	name  string
	edits []edit // several, if redundant safeguards must all be disabled
	says  string // regular expression for the expected failure
	only  string // regular expression for the faults to inject; empty: all
	// hasty means that nodes with the bug retry without a pause. Time would not advance in a
	// synctest bubble, so the test runs in real time.
	hasty bool
	test  string // the test that detects the bug; empty: TestAllFaultsInABubble
	of    string // the test's package, relative to the module root; empty: this package
	late  bool   // the test detects the bug only in its final check
	alone bool   // the test injects no faults, and lacks the -faults flags
}

// edit is a change of Skiff's source.
type edit struct {
	file string // relative to the module root
	old  string // occurs exactly once in the file
	new  string
}

// Each bug's edits still match the source. With SKIFF_TEST_DEEP the test also checks that all edits
// compile together. If the code has moved or changed, adapt the bug.
func TestPlantedBugsMatchSource(t *testing.T) {
	var edits []edit
	for _, b := range bugs {
		edits = append(edits, b.edits...)
	}
	overlay := plant(t, edits)
	if testmode.Deep() {
		build(t, "", overlay)
		build(t, "outbox", overlay)
		build(t, "link", overlay)
		build(t, "lock", overlay)
		build(t, "queue", overlay)
		build(t, "leveldb", overlay)
		build(t, "internal/kv/lease", overlay)
	}
}

// The suite detects each planted bug. The edits are applied with the go command's -overlay flag.
func TestPlantedBugsAreFound(t *testing.T) {
	if !*planted {
		t.Skip("set -faults.planted")
	}

	turn := faults.Seed() % *plantedEvery
	for _, b := range bugs {
		if turn++; turn%*plantedEvery != 0 {
			continue
		}

		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			binary := build(t, b.of, plant(t, b.edits))

			// Faults are random, so a run can miss the bug. A bug can also cause different
			// failures, and only a failure that names the broken guarantee counts.
			for range 3 {
				begun := time.Now()
				out, failed := b.run(t, binary)
				if !failed {
					t.Log("this run found nothing")
					continue
				}

				if said := regexp.MustCompile(`.*(?:` + b.says + `).*`).Find(out); said != nil {
					t.Logf("found after %v: %s", time.Since(begun).Round(100*time.Millisecond), said)
					return
				}
				t.Logf("the suite failed for another reason:\n%s", firstPerSite(out))
			}
			t.Error("not found")
		})
	}
}

// firstPerSite returns the first message from each line of code in a test's output, and its panic
// or timeout. Errors look like log messages there, of which a few lines of code print thousands.
func firstPerSite(out []byte) string {
	var first []string
	seen := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^ *(\w+\.go:\d+|panic): .*$`).FindAllStringSubmatch(string(out), -1) {
		if message, site := m[0], m[1]; !seen[site] {
			seen[site] = true
			first = append(first, message)
		}
	}
	return strings.Join(first, "\n")
}

// run runs the suite once, and returns its output.
func (b bug) run(t *testing.T, binary string) (out []byte, failed bool) {
	t.Helper()
	test, d := "TestAllFaultsInABubble", "15m"
	if b.test != "" {
		test = b.test
	}
	if b.hasty {
		test, d = "TestAllFaults", "2m"
	}
	if b.late {
		d = "20s"
	}

	args := []string{"-test.run=^" + test + "$", "-test.timeout=4m", "-test.failfast"}
	if !b.alone {
		args = append(args, "-faults.duration="+d)
	}
	if b.only != "" {
		args = append(args, "-faults.only="+b.only)
	}

	cmd := exec.CommandContext(t.Context(), binary, args...)
	cmd.Env = append(os.Environ(), "SKIFF_TEST_DEEP=1", "TMPDIR="+t.TempDir()) // a failed run leaves files there
	out, err := cmd.CombinedOutput()
	return out, err != nil
}

// plant applies edits, and returns the overlay for the go command.
func plant(t *testing.T, edits []edit) (overlay string) {
	t.Helper()
	dir, replaced := t.TempDir(), map[string]string{}
	for _, e := range edits {
		file := golden.Path(e.file)
		source, err := os.ReadFile(cmp.Or(replaced[file], file))
		require.NoError(t, err)
		if n := strings.Count(string(source), e.old); n != 1 {
			t.Errorf("%s has %d occurrences of %q, want 1; adapt the planted bug", e.file, n, e.old)
		}
		if replaced[file] == "" {
			replaced[file] = filepath.Join(dir, strconv.Itoa(len(replaced))+".go")
		}
		writeFile(t, replaced[file], strings.Replace(string(source), e.old, e.new, 1))
	}
	replace, err := json.Marshal(map[string]map[string]string{"Replace": replaced})
	require.NoError(t, err)
	overlay = filepath.Join(dir, "overlay.json")
	writeFile(t, overlay, string(replace))
	return overlay
}

// build returns the path of a package's test binary with an overlay.
func build(t *testing.T, of, overlay string) (binary string) {
	t.Helper()
	of = golden.Path(cmp.Or(of, "internal/testing/faults"))
	binary = filepath.Join(t.TempDir(), "faults.test")
	// With -trimpath, unchanged packages are built once for all overlays. Vet and debug
	// information would only take time.
	args := []string{"test", "-c", "-trimpath", "-vet=off", "-ldflags=-w", "-overlay", overlay, "-o", binary, of}
	out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil {
		t.Fatal(fmt.Errorf("build: %w\n%s", err, out))
	}
	return binary
}

func writeFile(t *testing.T, file, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
}
