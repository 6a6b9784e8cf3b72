package root_test

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func TestAllSizesAcceptUnits(t *testing.T) {
	t.Parallel()
	for path, cmd := range commands() {
		cli.AcceptUnits(cmd)
		cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
			isSize := strings.Contains(f.Value.Type(), "int") && strings.Contains(f.Usage, "bytes")
			if isSize && (f.Value.Set("1M") != nil || f.Value.String() != "1048576") {
				t.Errorf("%s --%s 1M: got %s, want 1048576", path, f.Name, f.Value)
			}
		})
	}
}

func TestSizeSyntax(t *testing.T) {
	t.Parallel()
	const invalid = -99
	for text, want := range map[string]int64{
		"0": 0, "-1": -1, "256": invalid, "256B": 256, "0x10000": 65536, "1G": 1 << 30, "2Gi": 2 << 30, "1.5 MiB": 3 << 19, "8.2mb": 8_200_000,
		"": invalid, "G": invalid, "1.5": invalid, "1X": invalid, "0.1B": invalid, "9999999T": invalid, "99999999999999999999": invalid,
	} {
		cmd := new(cobra.Command)
		got := cmd.Flags().Int64("block-cache", invalid, "")
		cli.AcceptUnits(cmd)
		if err := cmd.Flags().Set("block-cache", text); *got != want || (err != nil) != (want == invalid) {
			t.Errorf("%q: got %d and %v, want %d", text, *got, err, want)
		}
	}
}
