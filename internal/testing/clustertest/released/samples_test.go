package released_test

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const recordedReleases = "testdata/released"

var releases = flag.String("releases", recordedReleases, "the `directory` that has a folder of data for each release")

// sampleChecks has a check for each kind of data that test/keepdata has a generator for.
var sampleChecks = map[string]func(*testing.T, *sample){
	"backup":       inBubble(checkBackup),
	"compressed":   inBubble(checkCompressedValues),
	"crdt":         inBubble(checkCRDTs),
	"create":       inBubble(checkCreatePermission),
	"dropin":       inOwnProcess(inBubble(checkDropIn)),
	"dump":         checkDumps,
	"expiry":       inBubble(checkExpiries),
	"failover":     inOwnProcess(inBubble(checkFailover)),
	"fenced":       inBubble(checkFencedWrites),
	"groups":       inBubble(checkGroups),
	"import":       checkImport,
	"index":        inBubble(checkIndexes),
	"lease":        inBubble(checkLeases),
	"lock":         inBubble(checkLocks),
	"mirrordir":    inBubble(checkMirrorDir),
	"once":         checkOnce,
	"outbox":       inBubble(checkOutbox),
	"pendingvoter": inBubble(checkPendingVoter),
	"queue":        inBubble(checkQueue),
	"resume":       checkResumeFile,
	"revocation":   inBubble(checkRevocation),
	"secret":       inBubble(checkSecret),
	"storedmirror": inBubble(checkStoredMirror),
	"superseded":   inBubble(checkSuperseded),
	"table":        inBubble(checkTables),
	"tablekeys":    inBubble(checkTableKeys),
	"ttl":          inBubble(checkTTLs),
	"undo":         checkUndoPlan,
}

// Each kind of stored data still works, as the releases have written it. The generators in
// test/keepdata say what the samples contain. Never regenerate a sample: if this test fails, change
// the code.
func TestSamplesOfReleases(t *testing.T) {
	t.Parallel()
	command := commandBuilder(t)

	for _, archive := range keptFiles(t, "samples/*.tar.gz") {
		release := filepath.Base(filepath.Dir(filepath.Dir(archive)))
		kind := strings.TrimSuffix(filepath.Base(archive), ".tar.gz")

		t.Run(release+"/"+kind, func(t *testing.T) {
			t.Parallel()
			check := sampleChecks[kind]
			if check == nil {
				t.Fatalf("the kind %q is not in sampleChecks", kind)
			}

			s := openSample(t, archive)
			s.command = command
			check(t, s)
		})
	}
}

// keptFiles returns the files that match a pattern in the folders of all releases. There must be
// one, except with -releases: keepdata can write a subset of the kinds. A plain "go test" gets
// only the files of the latest release that has any.
func keptFiles(t *testing.T, pattern string) []string {
	files, err := filepath.Glob(filepath.Join(*releases, "*", pattern))
	require.NoError(t, err)

	if len(files) == 0 && *releases == recordedReleases {
		t.Fatalf("no release has %s", pattern)
	}
	if len(files) == 0 || testmode.Full() {
		return files
	}

	latest := slices.MaxFunc(files, func(a, b string) int { return slices.Compare(versionOf(a), versionOf(b)) })
	return slices.DeleteFunc(files, func(file string) bool { return !slices.Equal(versionOf(file), versionOf(latest)) })
}

// versionOf returns the major, minor and patch number of the release that wrote a file. It returns
// zeros if the file's folder is not named after a version.
func versionOf(file string) []int {
	var major, minor, patch int
	if _, err := fmt.Sscanf(filepath.ToSlash(file), recordedReleases+"/%d.%d.%d/", &major, &minor, &patch); err != nil {
		return []int{0, 0, 0}
	}
	return []int{major, minor, patch}
}

// sample is an extracted sample of one kind of data.
type sample struct {
	dir     string
	facts   map[string]json.RawMessage // what the generator has noted, such as addresses and tokens
	network *memnet.Network            // set by inBubble
	command func() (string, error)     // returns the path of the skiff command
}

// openSample extracts a sample, and verifies its data directories.
func openSample(t *testing.T, archive string) *sample {
	s := &sample{dir: t.TempDir()}
	extract(t, archive, s.dir)

	text, err := os.ReadFile(s.path("facts.json"))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &s.facts))

	for _, dir := range dataDirectories(t, s.dir) {
		if report, err := skiff.Check(t.Context(), dir); err != nil || len(report.Problems) > 0 {
			t.Fatalf("check %s: got %v, %v, want no problems", dir, report.Problems, err)
		}
	}
	return s
}

// dataDirectories returns the nodes' directories at or below root. There must be one.
func dataDirectories(t *testing.T, root string) (dirs []string) {
	require.NoError(t, filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if filepath.Base(path) == "skiff.json" {
			dirs = append(dirs, filepath.Dir(path))
		}
		return err
	}))

	if len(dirs) == 0 {
		t.Fatalf("%s has no data directory", root)
	}
	return dirs
}

func (s *sample) path(name string) string { return filepath.Join(s.dir, name) }

func fact[T any](t *testing.T, s *sample, name string) (value T) {
	t.Helper()
	if err := json.Unmarshal(s.facts[name], &value); err != nil {
		t.Fatalf("read the fact %q: %v", name, err)
	}
	return value
}

// inBubble runs a check on a simulated network and a fake clock. The clock begins a second after
// the sample was written, whatever today's date is.
func inBubble(check func(*testing.T, *sample)) func(*testing.T, *sample) {
	return func(t *testing.T, s *sample) {
		clustertest.Bubble(t, func(t *testing.T) {
			time.Sleep(time.Until(fact[time.Time](t, s, "Time")) + time.Second)
			s.network = memnet.New()
			check(t, s)
		})
	}
}

// inOwnProcess runs a check in a new process of the test binary. Package leveldb can be configured
// only once per process.
func inOwnProcess(check func(*testing.T, *sample)) func(*testing.T, *sample) {
	const isChild = "SKIFF_TEST_SAMPLE_PROCESS"
	return func(t *testing.T, s *sample) {
		if os.Getenv(isChild) != "" {
			check(t, s)
			return
		}

		onlyThisTest := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
		child := exec.CommandContext(clustertest.Context(t), os.Args[0],
			"-test.run", onlyThisTest, "-test.v", "-releases", *releases)
		child.Env = append(os.Environ(), isChild+"=1")

		if out, err := child.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
			t.Errorf("got %v, want the check to pass:\n%s", err, out)
		}
	}
}

// transport returns the simulated host that has the address of the named node.
func (s *sample) transport(t *testing.T, name string) skiff.Transport {
	canonical, err := address.Canonical(fact[string](t, s, name))
	require.NoError(t, err)
	return s.network.Host(canonical)
}

// launch starts the named node on the simulated network. It does not wait for a quorum.
func (s *sample) launch(t *testing.T, name string, o skiff.Options) *skiff.Node {
	o.Dir, o.Transport = s.path(name), s.transport(t, name)
	return launchNode(t, fact[string](t, s, name), o)
}

// start starts the named node on the simulated network, and waits until it is ready.
func (s *sample) start(t *testing.T, name string) *skiff.Node {
	return ready(t, s.launch(t, name, skiff.Options{}))
}

// launchNode starts a node, and stops it when the test ends.
func launchNode(t *testing.T, addr string, o skiff.Options) *skiff.Node {
	o.Logger = clustertest.Logger()
	node, err := skiff.New(addr, o)
	require.NoError(t, err)

	require.NoError(t, node.Start(clustertest.Context(t)))
	t.Cleanup(func() { require.NoError(t, node.Stop(clustertest.Context(t))) })
	return node
}

func ready(t *testing.T, node *skiff.Node) *skiff.Node {
	require.NoError(t, node.WaitReady(clustertest.Context(t)))
	return node
}

func wantEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if err := differ(what, got, want); err != nil {
		t.Error(err)
	}
}

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}
