package node_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Both the node's records and the command's own lines are JSON, also its last error.
func TestLogFormatJSON(t *testing.T) {
	t.Parallel()
	type record struct{ Level, Msg, Node string }
	s := clitest.StartServe(t, clustertest.FreeAddresses(t, 1)[0], "--in-memory", "--log-format", "json")
	defer s.Stop()

	var r record // keeps Node from an earlier line
	for !strings.HasPrefix(r.Msg, "ready /") || r.Node == "" {
		if !s.Log.Scan() || json.Unmarshal(s.Log.Bytes(), &r) != nil {
			t.Fatalf("got the log line %q, want JSON", s.Log.Text())
		}
	}

	for _, command := range []string{"mirror", "watch", "lock", "outbox serve"} {
		help := (&clitest.CLI{}).Run(t, append(strings.Fields(command), "--help")...)
		if !strings.Contains(help.Stdout, "--log-format") {
			t.Errorf("%s has no --log-format", command)
		}
	}

	failed := (&clitest.CLI{}).Run(t, "serve", "127.0.0.1:9163", "--log-format", "json")
	first, _, _ := strings.Cut(failed.Stderr, "\n")
	if json.Unmarshal([]byte(first), &r) != nil || r.Level != "ERROR" || !strings.Contains(r.Msg, "--dir") {
		t.Errorf("got stderr %q, want a JSON record of level ERROR that names --dir", failed.Stderr)
	}
}

// A value that the raised limits allow also fits through the HTTP API.
func TestSizeFlags(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	if testmode.Race {
		t.Skip("with -race, a write of 17 MiB can outlast the HTTP API's timeout")
	}

	address := clustertest.FreeAddresses(t, 1)[0]
	s := clitest.StartServe(t, address, "--in-memory", "--api", "127.0.0.1:0",
		"--max-key-size", "10", "--max-value-size", "17MiB", "--max-batch-size", "18MiB", "--max-read-set", "2MiB")
	defer s.Stop()
	api, found := "", false
	for !found && s.Log.Scan() {
		api, found = strings.CutPrefix(s.Log.Text(), "api on ")
	}
	s.AwaitReady(t, address)

	r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://"+api+"/kv/k", strings.NewReader(strings.Repeat("v", 17<<20)))
	require.NoError(t, err)
	answer, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	if answer.StatusCode != http.StatusNoContent {
		t.Errorf("a value of 17 MiB: got %s, want 204", answer.Status)
	}

	if r := clitest.On(address).Run(t, "put", "eleven-long", "v"); r.Code != 1 || !strings.Contains(r.Stderr, "--max-key-size") {
		t.Errorf(`a long key: got %+v, want exit code 1 and "--max-key-size" in stderr`, r)
	}
}

func TestPlacementFlags(t *testing.T) {
	t.Parallel()
	address := clustertest.FreeAddresses(t, 1)[0]
	s := clitest.StartServe(t, address, "--in-memory", "--placement-voters", "5", "--placement-survive", "zone",
		"--placement-prefer", "eu,us", "--placement-replace-after", "20s", "--placement-remove-after", "1d")
	defer s.Stop()
	s.AwaitReady(t, address)
	var got string
	clustertest.Until(t, "the policy is stored", func() bool { got = clitest.On(address).OK(t, "placement", "show"); return got != "" })
	if want := "voters        5\nsurvive       zone\nreplace after 20s\nprefer        eu, us\nremove after  24h0m0s\n"; got != want {
		t.Errorf("the policy is\n%s\nwant\n%s", got, want)
	}
}

func TestInvalidServeFlags(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--placement-survive zone": "add --placement-voters",
		"--placement-voters 2":     "--placement flags are invalid: 2 voters cannot survive",
		"--max-value-size 20MiB":   "raise --max-batch-size too",
		"--max-batch-size 1GiB":    "--max-batch-size",
		"--log-format yaml":        "want one of text, json",
	} {
		r := (&clitest.CLI{}).Run(t, append([]string{"serve", "127.0.0.1:9163", "--in-memory"}, strings.Fields(flags)...)...)
		if r.Code != 2 || !strings.Contains(r.Stderr, want) {
			t.Errorf("%s: exit code %d, %s; want %q", flags, r.Code, r.Stderr, want)
		}
	}
}

func TestLevelsOfPrintedLinesInJSON(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	down := clustertest.FreeAddresses(t, 1)[0]
	for line, want := range map[string]string{
		"serve " + down + " --log-format json --block-cache 64": `"ERROR","msg":"skiff: invalid argument`,
		"serve --log-format json --unknown":                     `"ERROR","msg":"skiff: unknown flag`,
		"watch --timeout 3s --log-format json --node " + down:   `"INFO","msg":"skiff: waiting for`,
	} {
		if r := (&clitest.CLI{KeepWaitNotices: true}).Run(t, strings.Fields(line)...); !strings.Contains(r.Stderr, want) {
			t.Errorf("%s: got %s, want %s", line, r.Stderr, want)
		}
	}
}

func TestRemoveAfterNever(t *testing.T) {
	t.Parallel()
	address := clustertest.FreeAddresses(t, 1)[0]
	s := clitest.StartServe(t, address, "--in-memory", "--placement-voters", "3", "--placement-remove-after", "never")
	defer s.Stop()
	s.AwaitReady(t, address)
	for _, value := range []string{"1h", "never"} {
		clitest.On(address).OK(t, "placement", "set", "--remove-after", value)
		if got := clitest.On(address).OK(t, "placement", "show"); strings.Contains(got, "remove after") == (value == "never") {
			t.Errorf(`with %s: got the policy %q, want "remove after" in it: %t`, value, got, value != "never")
		}
	}
}

func TestChangedPlacementFlagsAreReported(t *testing.T) {
	t.Parallel()
	address, dir := clustertest.FreeAddresses(t, 1)[0], t.TempDir()
	s := clitest.StartServe(t, address, "--dir", dir)
	s.AwaitReady(t, address)
	clitest.On(address).OK(t, "placement", "set", "--voters", "3", "--prefer", "eu")
	s.Stop()
	s.AwaitCode(t)

	s = clitest.StartServe(t, address, "--dir", dir, "--placement-voters", "5")
	defer s.AwaitCode(t)
	defer s.Stop()
	command, found := "", false
	for !found && s.Log.Scan() {
		_, command, found = strings.Cut(s.Log.Text(), `to_apply_it="skiff `)
	}
	s.Mute()
	args, err := cli.SplitWords(strings.TrimSuffix(command, `"`))
	require.NoError(t, err)
	clitest.On(address).OK(t, args...)
	if got, want := clitest.On(address).OK(t, "placement", "show"),
		"voters        5\nsurvive       node\nreplace after 10s\n"; got != want {
		t.Errorf("after %s, the policy is\n%s\nwant\n%s", command, got, want)
	}
}
