package node

import (
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestTrailingTimeFlag(t *testing.T) {
	for arg, want := range map[string]time.Duration{
		"--trailing-bytes=1": 0, "--trailing-time=0": -1, "--trailing-time=1h": time.Hour,
	} {
		var o skiff.Storage
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		addStorageFlags(flags, &o)
		require.NoError(t, flags.Parse([]string{arg}))
		if o.TrailingTime != want {
			t.Errorf("%s: got TrailingTime %v, want %v", arg, o.TrailingTime, want)
		}
	}
}
