package data_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestImports runs the commands in docs/backup.md that load exports of other databases, on sample
// output of those databases.
func TestImports(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, tool := range []string{"bash", "jq"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("the imports need %s, which is not here", tool)
		}
	}

	page, err := os.ReadFile("../../../../docs/backup.md")
	require.NoError(t, err)

	bin := t.TempDir()
	binary, err := os.Executable()
	require.NoError(t, err)
	require.NoError(t, os.Symlink(binary, filepath.Join(bin, "skiff")))

	for tool, test := range map[string]struct{ export, want string }{
		"consul": {`[
	{
		"key": "a/1",
		"flags": 0,
		"value": "cGxhaW4="
	},
	{
		"key": "b",
		"flags": 42,
		"value": "AP8="
	},
	{
		"key": "empty/",
		"flags": 0,
		"value": ""
	}
]`, "a/1\tplain\nb\t\\x00\\xff\nempty/\t\n"},
		"etcdctl": {`{"header":{"cluster_id":14841639068965178418,"member_id":10276657743932975437,"revision":4,"raft_term":2},"kvs":[` +
			`{"key":"YS8x","create_revision":2,"mod_revision":2,"version":1,"value":"cGxhaW4="},` +
			`{"key":"Yv8=","create_revision":3,"mod_revision":3,"version":1,"value":"AP8="},` +
			`{"key":"ZW1wdHk=","create_revision":4,"mod_revision":4,"version":1}],"count":3}`, "a/1\tplain\nb\\xff\t\\x00\\xff\nempty\t\n"},
	} {
		t.Run(tool, func(t *testing.T) {
			t.Parallel()
			steps := regexp.MustCompile(`(?m)^` + tool + ` (.* &&\n)+skiff load .*$`).Find(page)
			if steps == nil {
				t.Fatal("docs/backup.md has no such steps")
			}

			c := clitest.Single(t)
			script := exec.CommandContext(t.Context(), "bash", "-c",
				tool+`() { printf '%s\n' "$EXPORT"; }`+"\n"+string(steps))
			script.Dir = t.TempDir()
			script.Env = append(os.Environ(),
				"PATH="+bin+":"+os.Getenv("PATH"), clitest.AsCommand+"=1",
				"SKIFF_NODES="+c.Getenv["SKIFF_NODES"], "EXPORT="+test.export)

			if out, err := script.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			if got := c.OK(t, "scan"); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
