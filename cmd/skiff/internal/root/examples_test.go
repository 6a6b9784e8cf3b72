package root_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestExamples runs the examples in the help of the commands unchanged.
func TestExamples(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	for name, test := range map[string]struct {
		before string
		want   string // pattern for the content of the database afterwards
	}{
		"cas": {
			"skiff put light red; skiff put counter 7; date() { echo today; }",
			"counter\t8\nlight\tgreen\nstarted\ttoday\\\\n\n",
		},
		"append": {
			"",
			"event/\\w{20}\tstarted\nevent/\\w{20}\tstopped\n",
		},
		"txn": {
			"skiff put a 100; skiff put stock 3; echo 'put c 1' >transfer.txt",
			"a\t90\nb\t10\nc\t1\nlock\tme\norder/1\tAda\nstock\t2\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clitest.Single(t)
			runBash(t, c, test.before+"\n"+examplesOf(t, name))

			if got := c.OK(t, "scan"); !regexp.MustCompile("^" + test.want + "$").MatchString(got) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

// Scripts copy these examples, so a failed step must fail the example, and must destroy nothing.
func TestExamplesWithAFailedStep(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	for name, test := range map[string]struct {
		marker string // selects one example
		script string // has EXAMPLE in its place
	}{
		"watch": {
			marker: "orders.jsonl",
			script: `skiff watch order/ --limit 1 --exec 'echo "$SKIFF_CURSOR" >cursor' &
				until test -s cursor; do skiff put order/1 a; done
				wait
				cp cursor before
				skiff put order/2 b
				mkdir orders.jsonl # so that the append fails
				if EXAMPLE --limit 1; then echo "it succeeds without its file"; exit 1; fi
				cmp before cursor`,
		},
		"txn": {
			marker: `get stock .*\n`,
			script: `skiff put stock 'HOME[$(>ran)]' # an arithmetic expansion would run this
				if EXAMPLE; then echo "it succeeds without a number"; exit 1; fi
				test ! -e ran`,
		},
		"backup": {
			marker: "ssh",
			script: `ssh() { sh -c "$2"; }
				EXAMPLE
				export SKIFF_NODES=/unix$PWD/nobody SKIFF_TIMEOUT=100ms
				if EXAMPLE; then echo "it succeeds without a cluster"; exit 1; fi
				skiff backup --verify cluster.skiff`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			example := regexp.MustCompile(".*" + test.marker + ".*").FindString(examplesOf(t, name))
			runBash(t, clitest.Single(t), strings.ReplaceAll(test.script, "EXAMPLE", example))
		})
	}
}

// examplesOf returns the examples in the help of a command, one per line.
func examplesOf(t *testing.T, name string) string {
	t.Helper()
	cmd, _, err := root.NewRootCmd(cli.ProcessEnv()).Find([]string{name})
	require.NoError(t, err)
	return cmd.Example
}

// runBash runs a script against a cluster, in an empty directory. It fails the test at the first
// command that fails.
func runBash(t *testing.T, c *clitest.CLI, text string) {
	t.Helper()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("the examples need bash, which is not here")
	}

	bin := t.TempDir()
	binary, err := os.Executable()
	require.NoError(t, err)
	require.NoError(t, os.Symlink(binary, filepath.Join(bin, "skiff")))

	script := exec.CommandContext(t.Context(), "bash", "-e", "-c", text)
	script.Dir = t.TempDir()
	script.Env = append(os.Environ(),
		"PATH="+bin+":"+os.Getenv("PATH"), clitest.AsCommand+"=1", "SKIFF_NODES="+c.Getenv["SKIFF_NODES"])
	if out, err := script.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
