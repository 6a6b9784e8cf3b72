package root

import (
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"weak"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func quietEnv(stdout io.Writer) *cli.Env {
	return &cli.Env{Stdout: stdout, Stderr: io.Discard, Getenv: func(string) string { return "" }}
}

func TestChoicesAreCompleted(t *testing.T) {
	for line, want := range map[string]string{
		"get --output":      "jsonl",
		"get --consistency": "linearizable",
	} {
		words := append(strings.Fields(line), "")
		var out strings.Builder
		Run(t.Context(), quietEnv(&out), append([]string{"__complete"}, words...))
		if !slices.Contains(strings.Fields(out.String()), want) {
			t.Errorf("skiff %s: got %q, want %q among them", line, out.String(), want)
		}
		if got := completeWords(&shell{inner: quietEnv(io.Discard)}, words); !slices.Contains(got, want) {
			t.Errorf("%s at a prompt: got %q, want %q among them", line, got, want)
		}
	}
}

// A shell builds a command tree for each line of a script, however long that is.
func TestCommandTreeIsFreed(t *testing.T) {
	e := quietEnv(io.Discard)
	root := newRootCmd(e)
	get, _, _ := root.Find([]string{"get"})
	flag := weak.Make(get.Flag("consistency"))
	if _, err := execute(t.Context(), e, root, []string{"version"}); err != nil || flag.Value() == nil {
		t.Fatalf("got %v and the flag %v, want no error and a flag", err, flag.Value())
	}
	runtime.KeepAlive(root)
	runtime.GC()
	if flag.Value() != nil {
		t.Error("a flag outlives its command")
	}
}
