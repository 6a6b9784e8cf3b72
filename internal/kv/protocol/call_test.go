package protocol

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/errs"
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

func TestOldCallerIsToldToUpgrade(t *testing.T) {
	table := Table[None]{MethodKeepPrevious: Typed(NoReply(func(None, context.Context, Call[string]) error {
		t.Error("the request was served")
		return nil
	}))}
	listWithoutID, err := msgpack.Marshal([]string{"a"})
	require.NoError(t, err)

	for _, method := range append([]byte{MethodKeepPrevious}, retiredMethods...) {
		_, err := table.Answer(t.Context(), nil, method, listWithoutID)
		if err = DecodeError(EncodeError(err)); !errors.Is(err, errs.ErrOutdated) || err.Error() != ErrOldCaller.Error() {
			t.Errorf("method %d: got %v, want %v", method, err, ErrOldCaller)
		}
	}
}
