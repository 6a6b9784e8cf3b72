package command_test

import (
	"errors"
	"math"
	"reflect"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestOrderChangesNothingElse(t *testing.T) {
	large := command.EncodeWrite(command.Write{Ops: []command.Op{{Key: []byte{1}, Value: make([]byte, 1<<20)}}})
	for name, plain := range map[string][]byte{
		"a large write": command.EncodeWrites(1, secret, 9, 8, []command.Span{span(5, 2)}, [][]byte{large}),
		"access":        command.EncodeSessionAccess(1, secret, 9, 8, []command.Span{span(5, 2)}, []byte{1}),
	} {
		want, err := command.Decode(plain)
		require.NoError(t, err)
		want.Order = &sampleOrder

		ordered := command.InBackground(command.WithOrder(plain, sampleOrder))
		got, err := command.Decode(ordered)
		require.NoError(t, err)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got the order %+v, want the same command with %+v", name, got.Order, want.Order)
		}
		if got, want := command.LargeCost(ordered), command.LargeCost(plain); got != want {
			t.Errorf("%s: got the cost %d, want %d", name, got, want)
		}
		if level := command.SupportedLevels.LowestFor(got.NewestKind()); level != command.LevelOrder {
			t.Errorf("%s needs level %d, want %d", name, level, command.LevelOrder)
		}
	}
}

func TestInvalidOrderIsRefused(t *testing.T) {
	write := command.EncodeWrites(1, secret, 2, 3, nil, nil)
	listing := func(spans ...command.Span) []byte {
		return command.WithOrder(write, command.Order{Abandoned: []command.Abandoned{{Session: 1, Writes: spans}}})
	}
	for name, cmd := range map[string][]byte{
		"too many writes":       listing(span(1, command.MaxAbandoned), span(1<<20, 1)),
		"a session without any": listing(),
		"two orders":            command.WithOrder(listing(span(1, 1)), sampleOrder),
		"another kind":          command.WithOrder(command.EncodeInit(clusterID), sampleOrder),
	} {
		if _, err := command.Decode(cmd); !errors.Is(err, command.ErrMalformed) {
			t.Errorf("%s: got %v, want ErrMalformed", name, err)
		}
	}
}

func TestSizeOfTheLargestOrder(t *testing.T) {
	var order command.Order
	for range command.MaxAbandoned {
		order.Abandoned = append(order.Abandoned,
			command.Abandoned{Session: math.MaxUint64, Writes: []command.Span{span(1<<63, 1)}})
	}

	cmd := command.WithOrder(command.EncodeWrites(1, secret, 2, 3, nil, nil), order)
	if _, err := command.Decode(cmd); err != nil || len(cmd) > 180<<10 {
		t.Errorf("got %d bytes, %v, want at most 180 KiB", len(cmd), err)
	}
}
