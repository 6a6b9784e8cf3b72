package data_test

import (
	"os/exec"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// TestWordsOfAShell compares word splitting with a real shell, for input that the shell does not
// expand.
func TestWordsOfAShell(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		line := "x" + rapid.StringOfN(rapid.SampledFrom([]rune(`ab#'"\\ é`)), 0, 12, -1).Draw(t, "line")
		got, err := cli.SplitWords(line)
		if err != nil {
			return
		}
		out, err := exec.Command("sh", "-c", `printf '%s|' `+line).Output()
		if want := strings.Join(got, "|") + "|"; err != nil || string(out) != want {
			t.Fatalf("%s: the shell has %q, %v; we have %q", line, out, err, want)
		}
	})
}

// TestBatchStoresWhatIsWritten checks the values that batch, txn and the demo store.
func TestBatchStoresWhatIsWritten(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	const lines = "\ufeffput path \"C:\\new\\table\"\r\nput json {\"debug\": true}\r\nput text \"a b\"\r\n"
	for _, command := range []string{"batch", "txn"} {
		c.With(lines).OK(t, command)
		for key, want := range map[string]string{"path": `C:\new\table`, "json": `{"debug": true}`, "text": "a b"} {
			if got := c.OK(t, "get", key); got != want {
				t.Errorf("%s: %s is %q, want %q", command, key, got, want)
			}
		}
		deleteAll(t, c)
	}
}
