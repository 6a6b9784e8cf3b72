package root_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestUsageErrors(t *testing.T) {
	nobody := clitest.On("/ip4/127.0.0.1/tcp/1")
	for _, args := range [][]string{
		{"frobnicate"},
		{"get"},
		{"get", "k", "--frobnicate"},
		{"get", "k", "-o", "table"},
		{"get", "k", "-o", "xml"},
		{"get", "k", "--timeout", "0s"},
		{"get", "k", "--consistency", "eventual"},
		{"get", "--hex-keys", "xyz"},
		{"get", "k", "--node", "localhost"},
		{"put", "k"},
		{"put", "k", "v", "--file", "f"},
		{"del"},
		{"get", "k", "--versions", "-o", "table"},
		{"put", "k", "--if-absent"},
		{"append", "k"},
		{"append", "k", "v", "--file", "f"},
		{"append", "--hex-keys", "xyz", "v"},
		{"cas", "k"},
		{"cas", "k", "new"},
		{"cas", "k", "old", "new", "--version", "1"},
		{"cas", "k", "new", "--version", "-1"},
		{"cas", "k", "old", "new", "-o", "hex"},
		{"txn", "put k v", "-o", "hex"},
		{"resolve"},
		{"resolve", "token", "-o", "hex"},
		{"scan", "extra"},
		{"scan", "--limit", "-1"},
		{"load"},
		{"load", "f", "--batch", "0"},
		{"load", "f", "--format", "xml"},
		{"bench", "--operations", "frobnicate"},
		{"bench", "--clients", "0"},
		{"serve"},
		{"serve", "/ip4/127.0.0.1/tcp/0x"},
		{"serve", "/ip4/127.0.0.1/tcp/9490"},
		{"demo", "extra"},
		{"outbox", "frobnicate"},
		{"outbox", "put", "e"},
		{"outbox", "put", "--dir", "d"},
		{"outbox", "put", "--dir", "d", "e", "--lines"},
		{"outbox", "put", "--dir", "d", "e", "--max-event", "0"},
		{"outbox", "flush"},
		{"outbox", "flush", "--dir", "no such directory"},
		{"outbox", "status", "--dir", "no such directory"},
		{"outbox", "serve", "--dir", "d"},
		{"outbox", "serve", "--dir", "d", "--http", "nowhere"},
		{"outbox", "serve", "--dir", "d", "--http", ":9480"},
		{"check"},
		{"check", "."},
		{"check", "no such directory"},
		{"check", ".", "-o", "raw"},
		{"recover"},
		{"recover", "."},
		{"recover", ".", "--as-single"},
		{"recover", ".", "--as-single", "--yes"},
		{"recover", ".", "--as-single", "--yes", "-o", "raw"},
	} {
		if r := nobody.Run(t, args...); r.Code != 2 || r.Stdout != "" || !strings.Contains(r.Stderr, "--help' for usage") {
			t.Errorf("skiff %q: got %+v, want exit code 2, no stdout, and a hint at --help", args, r)
		}
	}
	if r := (&clitest.CLI{}).Run(t, "get", "k"); r.Code != 2 || !strings.Contains(r.Stderr, "SKIFF_NODES") {
		t.Errorf(`without nodes: got %+v, want exit code 2 and "SKIFF_NODES" in stderr`, r)
	}
}

func TestErrorsInJSON(t *testing.T) {
	r := clitest.On("/ip4/127.0.0.1/tcp/1").Run(t, "get", "k", "--timeout", "100ms", "-o", "json")
	var got struct {
		Error, Kind string
		Exit        int
	}
	require.NoError(t, json.Unmarshal([]byte(r.Stderr), &got))
	if r.Code != 6 || r.Stdout != "" {
		t.Errorf("got %+v, want exit code 6 and no stdout", r)
	}
	if got.Kind != "unreachable" || got.Exit != 6 || got.Error == "" {
		t.Errorf("got the error %+v, want kind unreachable, exit 6 and a message", got)
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	nodes := c.Getenv["SKIFF_NODES"]
	write := func(content string) string {
		path := filepath.Join(t.TempDir(), "skiff.json")
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		return path
	}
	file := write(fmt.Sprintf(`{"nodes": [%q], "timeout": "5s", "consistency": "stale", "output": "hex"}`, nodes))
	c.OK(t, "put", "k", "A")

	const inJSON, inHex = `{"key":"k","value":"A"}` + "\n", "41\n"
	for _, test := range []struct {
		name   string
		getenv map[string]string
		args   []string
		want   string
	}{
		{"file", nil, []string{"--config", file}, inHex},
		{"file by variable", map[string]string{"SKIFF_CONFIG": file}, nil, inHex},
		{"variable over file", map[string]string{"SKIFF_CONFIG": file, "SKIFF_OUTPUT": "json"}, nil, inJSON},
		{"flag over variable", map[string]string{"SKIFF_CONFIG": file, "SKIFF_OUTPUT": "json"}, []string{"-o", "raw"}, "A"},
		{"flag over nodes", map[string]string{"SKIFF_NODES": "/ip4/127.0.0.1/tcp/1"}, []string{"--node", nodes}, "A"},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := (&clitest.CLI{Getenv: test.getenv}).OK(t, append([]string{"get", "k"}, test.args...)...); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}

	for name, getenv := range map[string]map[string]string{
		"no file":       {"SKIFF_CONFIG": file + ".gone"},
		"no JSON":       {"SKIFF_CONFIG": write("nodes: x")},
		"unknown field": {"SKIFF_CONFIG": write(`{"node": []}`)},
		"bad file":      {"SKIFF_CONFIG": write(`{"timeout": "soon"}`)},
		"bad variable":  {"SKIFF_TIMEOUT": "soon"},
	} {
		if r := (&clitest.CLI{Getenv: getenv}).Run(t, "get", "k"); r.Code != 2 {
			t.Errorf("%s: got %+v, want exit code 2", name, r)
		}
	}
}

func TestHelp(t *testing.T) {
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		if cmd.Short == "" || cmd.Example == "" && cmd.Runnable() {
			t.Errorf("%s: no short help or no example", cmd.CommandPath())
		}
		for _, c := range cmd.Commands() {
			walk(c)
		}
	}
	walk(root.NewRootCmd(cli.ProcessEnv()))
	c := &clitest.CLI{}
	if got, want := c.OK(t, "--version"), "skiff "+skiff.Version+"\n"; got != want {
		t.Errorf("--version: %q, want %q", got, want)
	}
	if got := c.OK(t, "version", "-o", "json"); !strings.Contains(got, `"version":"`+skiff.Version+`"`) {
		t.Errorf("version: got %q, want %s in it", got, skiff.Version)
	}
	if got := c.OK(t, "completion", "bash"); !strings.Contains(got, "__start_skiff") {
		t.Error("no completion for bash")
	}
}

// TestOverview checks that the output of skiff without arguments fits on a screen, and lists all
// commands and topics.
func TestOverview(t *testing.T) {
	c := &clitest.CLI{}
	overview := c.OK(t)

	lines := strings.Split(strings.TrimSuffix(overview, "\n"), "\n")
	if len(lines) > 23 { // one line is for the prompt
		t.Errorf("got %d lines, want at most 23", len(lines))
	}
	for _, line := range lines {
		if len(line) > 79 {
			t.Errorf("got %d columns, want at most 79: %s", len(line), line)
		}
	}

	for _, args := range [][]string{{"--help"}, {"help"}} {
		if got := c.OK(t, args...); got != overview {
			t.Errorf("skiff %s: got\n%s\nwant the overview\n%s", args, got, overview)
		}
	}

	words, list := strings.Fields(overview), c.OK(t, "help", "commands")
	for _, cmd := range root.NewRootCmd(cli.ProcessEnv()).Commands() {
		if !slices.Contains(words, cmd.Name()) {
			t.Errorf("the overview does not name %s", cmd.Name())
		}
		if cmd.Runnable() && !strings.Contains(list, cmd.Short) {
			t.Errorf("the list of commands does not have %s", cmd.Name())
		}
	}
}

func TestHelpTopics(t *testing.T) {
	c := &clitest.CLI{}
	for topic, want := range map[string]string{"exit-codes": root.ExitCodesHelp, "json": root.JSONHelp, "settings": root.SettingsHelp} {
		if got := c.OK(t, "help", topic); strings.TrimSpace(got) != want {
			t.Errorf("skiff help %s: got\n%s\nwant\n%s", topic, got, want)
		}
	}
}

// A command waits for nodes that may still be starting. It prints a notice after a second, and
// names the nodes in its error.
func TestCommandWaitsForNode(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	c := clitest.On(addresses...)
	c.KeepWaitNotices = true

	r := c.Run(t, "get", "k", "--timeout", "1500ms")
	waits := "skiff: waiting for " + addresses[0] + "\n"
	if failure, told := strings.CutPrefix(r.Stderr, waits); r.Code != 6 || !told || !strings.Contains(failure, addresses[0]) {
		t.Errorf("got %+v, want exit code 6, the notice %q, and then an error that names the node", r, waits)
	}

	if r := c.Run(t, "get", "k", "--timeout", "1500ms", "-o", "json"); !json.Valid([]byte(r.Stderr)) {
		t.Errorf("got stderr %q, want only JSON", r.Stderr)
	}

	if r := c.Run(t, "mirror", "status", "--to", addresses[0], "--timeout", "1500ms"); r.Code != 6 || !strings.HasPrefix(r.Stderr, waits) {
		t.Errorf("a mirror's target: got %+v, want exit code 6 and first the notice %q", r, waits)
	}

	done := make(chan clitest.Result)
	go func() { done <- c.Run(t, "put", "k", "v", "--timeout", "1m") }()
	clitest.StartNode(t, addresses[0], skiff.Options{InMemory: true})
	if r := <-done; r.Code != 0 {
		t.Errorf("after the node has started: got %+v, want exit code 0", r)
	}
}

// The process's own arguments can be those of a test binary, as an IDE passes them.
func TestEmptyCommandLineIgnoresTheProcessArguments(t *testing.T) {
	own := os.Args
	defer func() { os.Args = own }()
	os.Args = []string{own[0], "-test.timeout", "20m"}

	c := &clitest.CLI{}
	if got, want := c.Run(t), c.Run(t, "help"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A relative path in the configuration file does not start at that file's directory.
func TestPathsInTheConfigurationFile(t *testing.T) {
	t.Chdir(t.TempDir())
	certificates, _, _ := clitest.MakeCertificates(t)
	config := filepath.Join(certificates, "skiff.json")
	clitest.Write(t, config, `{"tls_ca": "ca.pem", "tls_cert": "app.pem", "tls_key": "app-key.pem"}`)
	c := clitest.Single(t)

	if r := c.Run(t, "get", "k", "--config", config); !strings.Contains(r.Stderr, "no such file") {
		t.Errorf("got %+v, want an error that a file is missing", r)
	}
	if help := c.OK(t, "help", "settings"); !strings.Contains(help, "relative to the working directory") {
		t.Errorf("got the help %q, want it to say where a relative path starts", help)
	}
}
