package data_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestDumpIntoANewCluster checks that a new cluster rejects a dump without --new-versions. The new
// cluster would reuse version numbers, so an old version could be mistaken for a new version.
func TestDumpIntoANewCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	old, fresh := clitest.Single(t), clitest.Single(t)
	for i := range 30 {
		old.OK(t, "append", "event/", fmt.Sprint(i))
	}

	file := filepath.Join(t.TempDir(), "dump")
	for _, format := range []string{"jsonl", "tsv"} {
		old.OK(t, "dump", file, "--format", format)
		load := []string{"load", "--format", format}

		for input, c := range map[string]*clitest.CLI{file: fresh, "-": fresh.With(old.OK(t, "dump", "--format", format))} {
			r := c.Run(t, append(load, input)...)
			if r.Code != 2 || !strings.Contains(r.Stderr, "--new-versions") || !strings.Contains(r.Stderr, "could be reused") {
				t.Errorf("%s from %s: got %+v, want exit code 2 with '--new-versions' and 'could be reused'", format, input, r)
			}
		}
		if left := fresh.OK(t, "scan"); left != "" {
			t.Fatalf("after the refused loads, scan prints %q, want nothing", left)
		}

		old.OK(t, append(load, file)...) // the old cluster's versions are ahead of the dump
		fresh.OK(t, append(load, file, "--new-versions")...)
		if got, want := fresh.OK(t, "scan"), old.OK(t, "scan"); got != want {
			t.Errorf("%s: loaded %q, want %q", format, got, want)
		}

		deleteAll(t, fresh)
	}
}

// Both dump and load tell the user which data a dump does not include.
func TestDumpAndLoadNameWhatIsMissing(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	file := filepath.Join(t.TempDir(), "dump")
	dump, save := c.Run(t, "dump"), c.Run(t, "dump", file)
	for name, r := range map[string]clitest.Result{
		"dump": dump, "dump FILE": save, "load -": c.With(dump.Stdout).Run(t, "load", "-"), "load FILE": c.Run(t, "load", file),
	} {
		if r.Code != 0 || !strings.Contains(r.Stderr, "permissions and policies") || !strings.Contains(r.Stderr, "'skiff backup'") {
			t.Errorf("%s: got exit code %d and %q, want 0 with 'permissions and policies' and 'skiff backup'",
				name, r.Code, r.Stderr)
		}
	}
	if r := c.With(`{"key": "k", "value": "v"}`).Run(t, "load", "-"); r.Code != 0 || strings.Contains(r.Stderr, "permissions") {
		t.Errorf("a file that is no dump: got %+v, want exit code 0 without 'permissions'", r)
	}
}

// TestTruncatedDump checks that nothing is loaded from a truncated dump in a file. From a pipe, the
// load fails only at the end.
func TestTruncatedDump(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	for i := range 5 {
		c.OK(t, "put", fmt.Sprint(i), "value")
	}
	dump := c.OK(t, "dump")
	deleteAll(t, c)

	lines := strings.SplitAfter(strings.TrimSuffix(dump, "\n"), "\n")
	without := func(n int) string { return strings.Join(append(append([]string{}, lines[:n]...), lines[n+1:]...), "") }
	file := filepath.Join(t.TempDir(), "dump")

	for name, test := range map[string]struct {
		text, want string
		loaded     int // number of records loaded from a pipe
	}{
		"without its end":    {strings.Join(lines[:len(lines)-1], ""), "is truncated", 5},
		"its first line":     {lines[0], "is truncated", 0},
		"nothing":            {"", "is empty", 0},
		"half a line":        {strings.Join(lines[:3], "") + lines[3][:10], "", 2},
		"a line is missing":  {without(3), "was changed", 4},
		"a changed value":    {strings.Replace(dump, `:"value"`, `:"other"`, 1), "was changed", 5},
		"more follows":       {dump + lines[2], "after the end of the dump", 5},
		"half its last line": {strings.TrimSuffix(dump, "\"}}\n"), "not the last line", 5},
	} {
		t.Run(name, func(t *testing.T) {
			clitest.Write(t, file, test.text)
			for input, loaded := range map[string]int{file: 0, "-": test.loaded} {
				r := c.With(test.text).Run(t, "load", input)
				if r.Code != 1 || !strings.Contains(r.Stderr, test.want) {
					t.Errorf("from %s: got %+v, want exit code 1 with %q", input, r, test.want)
				}
				if got := strings.Count(c.OK(t, "scan"), "\n"); got != loaded {
					t.Errorf("from %s: %d records were loaded, want %d", input, got, loaded)
				}
				if loaded > 0 {
					deleteAll(t, c)
				}
			}
		})
	}

	c.With(strings.Join(lines[1:3], "")).OK(t, "load", "-") // without header and trailer, it is not a dump
	c.With(strings.ReplaceAll(dump, "\n", "\r\n")).OK(t, "load", "-")
}

// TestDumpOfKeysThatLookLikeMarkers checks that a dump loads even if its keys look like its header or
// trailer.
func TestDumpOfKeysThatLookLikeMarkers(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, mark := range []string{`{"skiff_dump":`, `{"skiff_dump_end":`} {
		c.OK(t, "put", mark, "value")
		c.OK(t, "put", mark+"{}}", "value")
	}
	want := c.OK(t, "scan")
	for format, output := range map[string]string{"jsonl": "jsonl", "tsv": "table"} {
		c.With(c.OK(t, "dump", "--format", format)).OK(t, "load", "-", "--format", format)
		c.With(c.OK(t, "scan", "-o", output)).OK(t, "load", "-", "--format", format) // a scan has no header or trailer
	}
	if got := c.OK(t, "scan"); got != want {
		t.Errorf("loaded %q, want %q", got, want)
	}
}
