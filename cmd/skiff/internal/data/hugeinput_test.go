package data_test

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestHugeFilesAreRefused(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	small := filepath.Join(t.TempDir(), "small")
	clitest.Write(t, small, "token")
	huge := filepath.Join(t.TempDir(), "huge")
	clitest.Write(t, huge, "")
	require.NoError(t, os.Truncate(huge, 32<<20+1))
	for _, args := range [][]string{
		{"put", "k", "--file", huge},
		{"get", "k", "--config", huge},
		{"get", "k", "--token-file", huge},
		{"get", "k", "--token-file", small, "--tls-ca", huge},
		{"load", "-", "--resume", huge},
	} {
		if r := c.Run(t, args...); r.Code == 0 || !strings.Contains(r.Stderr, "32 MiB") {
			t.Errorf("%q: got exit code %d and %.200q, want an error that names the limit", args, r.Code, r.Stderr)
		}
	}
	if got := c.Run(t, "put", "k", "--file", huge).Stderr; !strings.Contains(got, "The write was not applied.") {
		t.Errorf("got %s, want the outcome, as when a node refuses the value", got)
	}
}

func TestHugeTransactionIsRefusedWhileItIsRead(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	const everyKind = `put k MIB
del MIB
if k value MIB
{"key":"k","value":"MIB"}
{"op":"del","key":"MIB"}
{"if":"value","key":"k","value":"MIB"}
`
	var fields strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&fields, `"%d":0,`, i)
	}
	for _, test := range []struct{ input, want string }{
		{input: strings.ReplaceAll(strings.Repeat(everyKind, 6), "MIB", strings.Repeat("x", 1<<20)), want: "standard input:32: "},
		{input: strings.Repeat("a ", 1<<20+1), want: "more than 1048576 words"},
		{input: "{" + fields.String(), want: "more than 1000 fields"},
	} {
		if r := c.With(test.input).Run(t, "txn"); r.Code == 0 || !strings.Contains(r.Stderr, test.want) {
			t.Errorf("got exit code %d and %.200q, want %q", r.Code, r.Stderr, test.want)
		}
	}
}

// The test is not parallel, because it counts the allocations of the whole process.
func TestEmptyCSVCellsTakeNoMemory(t *testing.T) {
	testmode.OnlyFull(t)
	c := clitest.Single(t)
	commas := strings.Repeat(",", 1<<20)
	input := "key,value" + commas + "\n" + commas + "\nk,v" + commas + "\n"
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	c.With(input).OK(t, "load", "-", "--format", "csv")
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > 48<<20 {
		t.Errorf("allocated %d MiB for 3 MiB of commas, want less than a string header for each", got>>20)
	}
	if got := c.OK(t, "get", "k"); got != "v" {
		t.Errorf("got %q, want v", got)
	}
}
