package groupopts

import (
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The drop-in keeps the result of Check, and starts its nodes later.
func TestCheckCopiesOptions(t *testing.T) {
	const addr = "127.0.0.1:9163"
	given := skiff.Options{Listen: []string{addr}, Tags: map[string]string{"rack": "1"}}
	_, o, err := Check(addr, given)
	require.NoError(t, err)
	clear(given.Listen)
	clear(given.Tags)
	if o.Listen[0] != addr || o.Tags["rack"] != "1" {
		t.Errorf("got Listen %q and Tags %q, want %s and rack 1", o.Listen, o.Tags, addr)
	}
}
