package protocol

import (
	"slices"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func recode[To, From any](t *testing.T, from From) (to To) {
	t.Helper()
	encoded, err := msgpack.Marshal(from)
	require.NoError(t, err)
	require.NoError(t, msgpackutil.Unmarshal(encoded, &to))
	return to
}

func TestCallKeepsItsID(t *testing.T) {
	for _, items := range [][]string{nil, {}, {"a", ""}} {
		call := Call[string]{ID: 1 << 63, Items: items}
		if got := recode[Call[string]](t, call); got.ID != call.ID || !slices.Equal(got.Items, items) {
			t.Errorf("got %#v, want %#v", got, call)
		}
	}
}
