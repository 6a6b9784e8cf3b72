package root_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("the examples need bash, which is not here")
	}

	bin := t.TempDir()
	binary, err := os.Executable()
	require.NoError(t, err)
	require.NoError(t, os.Symlink(binary, filepath.Join(bin, "skiff")))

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
			cmd, _, err := root.NewRootCmd(cli.ProcessEnv()).Find([]string{name})
			require.NoError(t, err)

			script := exec.CommandContext(t.Context(), "bash", "-e", "-c", test.before+"\n"+cmd.Example)
			script.Dir = t.TempDir()
			script.Env = append(os.Environ(),
				"PATH="+bin+":"+os.Getenv("PATH"), clitest.AsCommand+"=1", "SKIFF_NODES="+c.Getenv["SKIFF_NODES"])
			if out, err := script.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}

			if got := c.OK(t, "scan"); !regexp.MustCompile("^" + test.want + "$").MatchString(got) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
