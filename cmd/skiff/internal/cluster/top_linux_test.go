package cluster_test

import (
	"bufio"
	"io"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestTopOnATerminal(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.StartNodes(t, 3)
	user, program := clitest.OpenTerminal(t)
	e := &cli.Env{Stdin: program, Stdout: program, Stderr: program, Getenv: func(string) string { return "" }, Open: cli.Dial}
	code := make(chan int, 1)
	go func() {
		code <- root.Run(t.Context(), e, []string{"top", "--node", nodes[0].Address(), "--interval", "10ms"})
	}()

	screen := bufio.NewReader(user)
	escapes := regexp.MustCompile("\x1b\\[[0-9]*[A-Za-z]")
	headers, leader := 0, false
	for headers < 3 {
		line, err := screen.ReadString('\n')
		require.NoError(t, err)
		line = strings.TrimRight(escapes.ReplaceAllString(line, ""), "\r\n")
		if utf8.RuneCountInString(line) > 80 {
			t.Errorf("got %d columns, want at most 80: %q", utf8.RuneCountInString(line), line)
		}
		if strings.HasPrefix(line, "ADDRESS") {
			headers++
		}
		leader = leader || strings.Contains(line, " leader ")
	}
	if !leader {
		t.Error("no leader on the screen")
	}

	go func() { _, _ = io.Copy(io.Discard, screen) }()
	if _, err := user.WriteString("q"); err != nil {
		t.Fatal(err)
	}
	if got := <-code; got != 0 {
		t.Errorf("got exit code %d, want 0", got)
	}
}
