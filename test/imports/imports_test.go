// Package imports changes the import line of published packages from goleveldb to Skiff, and runs their own tests.
package imports

import (
	"context"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestMain(m *testing.M) {
	testmode.Quick()
	os.Exit(m.Run())
}

// TestPackages compares the results of each package's tests. They must be equal with goleveldb and
// with Skiff on one machine. On a node of a cluster, exactly the tests in the package's table must
// differ.
func TestPackages(t *testing.T) {
	for _, p := range packages {
		t.Run(p.name(), func(t *testing.T) {
			if p.slow {
				testmode.OnlyDeep(t)
			}
			t.Parallel() // the nodes of a cluster wait most of the time
			p.test(t)
		})
	}
}

func (p *published) test(t *testing.T) {
	module := copyModule(t, p.module)
	dir := filepath.Join(module, p.dir)
	p.original = build(t, dir, "original.test")
	useSkiff(t, module, dir)
	p.changed = build(t, dir, "changed.test")

	want, _ := p.run(t, p.original, "", false)
	local, _ := p.run(t, p.changed, "", false)
	differing := 0
	for _, test := range topLevel(want, local) {
		if len(differences(within(want, test), within(local, test))) > 0 {
			p.compare(t, test, within(want, test), nil, false)
		}
		differing += len(p.compare(t, test, within(want, test), p.cluster, true))
	}
	t.Logf("%d tests and subtests, of which %d differ in a cluster", len(want), differing)
}

// compare compares the results of a test on goleveldb with its results on Skiff, on one machine or
// in a cluster, and returns the differences. A few tests depend on timing, so it only fails if
// three attempts disagree with the table.
func (p *published) compare(t *testing.T, test string, want results, table map[string]string, cluster bool) []string {
	t.Helper()
	var got results
	var output string
	var differing, expected []string
	for attempt := range 3 {
		if attempt > 0 {
			want, _ = p.run(t, p.original, test, false)
		}
		got, output = p.run(t, p.changed, test, cluster)
		differing = differences(want, got)
		expected = slices.DeleteFunc(slices.Sorted(maps.Keys(table)), func(name string) bool { return want[name] == "" })
		if slices.Equal(differing, expected) {
			return differing
		}
	}

	where := "on one machine"
	if cluster {
		where = "in a cluster"
	}
	for _, name := range differing {
		if !slices.Contains(expected, name) {
			t.Errorf("%s: %q with goleveldb, %q with Skiff %s\n%.5000s", name, want[name], got[name], where, output)
		}
	}
	for _, name := range expected {
		if !slices.Contains(differing, name) {
			t.Errorf("%s has the same result %s: delete it from the table", name, where)
		}
	}
	return differing
}

// results maps each finished test and subtest to PASS, FAIL or SKIP.
type results map[string]string

// resultLine matches the line that a test binary prints for a result. -test.v=test2json adds the
// leading marker byte, which is present even if the test's own output lacks a final newline.
var resultLine = regexp.MustCompile(`\x16 *--- (PASS|FAIL|SKIP): (\S+) \(`)

// run runs one test of a binary, or all tests. In cluster mode, each process is a node with its own
// directory, since tests reuse database names.
func (p *published) run(t *testing.T, binary, test string, cluster bool) (r results, output string) {
	t.Helper()
	const timeout = 5 * time.Minute
	ctx, cancel := context.WithTimeout(t.Context(), timeout+10*time.Second)
	defer cancel()

	cmd := exec.CommandContext(ctx, binary, "-test.v=test2json", "-test.timeout="+timeout.String())
	cmd.Dir = filepath.Dir(binary)
	cmd.Env = append(os.Environ(), "TMPDIR="+t.TempDir())
	if test != "" {
		cmd.Args = append(cmd.Args, "-test.run=^"+test+"$")
	}

	skipped := slices.Collect(maps.Keys(p.unstable))
	if !testmode.Deep() {
		skipped = append(skipped, p.slowTests...)
		cmd.Args = append(cmd.Args, "-test.short")
	}
	if len(skipped) > 0 {
		cmd.Args = append(cmd.Args, "-test.skip=^("+strings.Join(skipped, "|")+")$")
	}

	if cluster {
		addresses, err := freeport.Addresses(1)
		if err != nil {
			t.Fatal(err)
		}
		cmd.Env = append(cmd.Env, "SKIFF_ACTIVE=all", "SKIFF_ADDRESS="+addresses[0], "SKIFF_DIR="+t.TempDir())
	}

	out, err := cmd.CombinedOutput() // also fails if a test fails
	r = results{}
	for _, match := range resultLine.FindAllSubmatch(out, -1) {
		r[string(match[2])] = string(match[1])
	}
	if len(r) == 0 {
		t.Fatalf("%s: %v, without a result:\n%s", cmd, err, out)
	}
	return r, string(out)
}

// differences returns the tests whose results differ, sorted. If subtests differ, their parent test
// is omitted.
func differences(want, got results) []string {
	all := maps.Clone(want)
	maps.Copy(all, got)
	var names []string
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(all))) {
		isSubtest := func(other string) bool { return strings.HasPrefix(other, name+"/") }
		if want[name] != got[name] && !slices.ContainsFunc(names, isSubtest) {
			names = append(names, name)
		}
	}
	slices.Reverse(names)
	return names
}

// within returns the results of a test and its subtests.
func within(all results, test string) results {
	part := results{}
	for name, r := range all {
		if name == test || strings.HasPrefix(name, test+"/") {
			part[name] = r
		}
	}
	return part
}

func topLevel(all ...results) []string {
	names := map[string]bool{}
	for _, r := range all {
		for name := range r {
			top, _, _ := strings.Cut(name, "/")
			names[top] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}
