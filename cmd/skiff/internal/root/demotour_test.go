package root_test

import (
	"bufio"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func wantTour(t *testing.T, stdout string) {
	t.Helper()
	steps := `(?s)> put greeting hello\n.*killed node \d\n.*> get greeting\nhello\n` +
		`.*restarted node \d\n.*> weaken leader\n.*> leave 3\n.*> join 3\n.*> checksum\n`
	sums := regexp.MustCompile(`\b[0-9a-f]{64}\b`).FindAllString(stdout, -1)
	if !regexp.MustCompile(steps).MatchString(stdout) {
		t.Errorf("got\n%s\nwant the steps of the tour: %s", stdout, steps)
	}
	if len(sums) != 3 || sums[0] != sums[1] || sums[0] != sums[2] {
		t.Errorf("got the checksums %q, want 3 equal ones:\n%s", sums, stdout)
	}
}

func TestDemoRunsTourWithoutCommands(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	r := (&clitest.CLI{}).With("\n# only a comment\n").Run(t, "demo")
	if r.Code != 0 {
		t.Fatalf("got %+v, want exit code 0", r)
	}
	wantTour(t, r.Stdout)
}

func TestDemoRunsNoTourForScripts(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, test := range map[string]struct {
		stdin string
		args  []string
	}{
		"a command": {"quit\n", []string{"demo"}},
		"--script":  {"", []string{"demo", "--script", "-"}},
		"--dir":     {"", []string{"demo", "--dir", t.TempDir()}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if r := (&clitest.CLI{}).With(test.stdin).Run(t, test.args...); r != (clitest.Result{}) {
				t.Errorf("got %+v, want exit code 0 and no output", r)
			}
		})
	}
}

// If standard input is open but idle, as in an IDE, the demo offers the web UI. The tour still
// works after a node was stopped in the web UI.
func TestDemoSaysThatItWaits(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	stdin, typing := io.Pipe()
	log, stderr := io.Pipe()
	var stdout strings.Builder
	e := &cli.Env{Stdin: stdin, Stdout: &stdout, Stderr: stderr, Getenv: func(string) string { return "" }, Open: cli.Dial}
	code := make(chan int, 1)
	go func() {
		defer stderr.Close()
		code <- root.Run(t.Context(), e, []string{"demo"})
	}()
	defer typing.Close()

	notice, err := bufio.NewReader(log).ReadString('\n')
	_, url, found := strings.Cut(strings.TrimSpace(notice), "Web UI: ")
	if err != nil || !found || !strings.Contains(notice, "waiting for commands on standard input") {
		t.Fatalf("got %q, %v, want a notice that the demo waits for commands, with the URL of the web UI", notice, err)
	}

	response, err := http.Post(url+"/change", "application/x-www-form-urlencoded", strings.NewReader("do=stop&node=0"))
	require.NoError(t, err)
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Errorf("stop a node: got %s, want 200", response.Status)
	}

	typing.Close()
	rest, _ := io.ReadAll(log)
	if got := <-code; got != 0 {
		t.Fatalf("got exit code %d, want 0: %s", got, rest)
	}
	wantTour(t, stdout.String())
}
