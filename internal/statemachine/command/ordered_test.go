package command_test

import (
	"cmp"
	"errors"
	"math"
	"reflect"
	"testing"

	"pgregory.net/rapid"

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

// Fence and Unfence behave like a map of single writes, also for spans that overlap and numbers that
// repeat. They never change the outcome of a write that has arrived.
func TestFencesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const numbers = 30
		type state struct {
			status command.Status
			index  uint64
		}
		s := &command.Session{LastIndex: 1}
		s.Record(command.Outcome{Span: span(10, 3), Index: 1})
		model := map[uint64]state{10: {index: 1}, 11: {index: 1}, 12: {index: 1}}
		seqs := rapid.SliceOfN(rapid.Uint64Range(0, numbers), 0, 5)

		t.Repeat(map[string]func(*rapid.T){
			"fence": func(t *rapid.T) {
				s.LastIndex++
				var spans []command.Span
				for _, first := range seqs.Draw(t, "firsts") {
					count := rapid.Uint64Range(1, 8).Draw(t, "count")
					spans = append(spans, span(first, count))
					for seq := first; seq < first+count; seq++ {
						model[seq] = cmp.Or(model[seq], state{command.StatusFenced, s.LastIndex})
					}
				}
				s.Fence(spans)
			},
			"unfence": func(t *rapid.T) {
				upTo := rapid.Uint64Range(0, s.LastIndex).Draw(t, "upTo")
				retries := seqs.Draw(t, "retries")
				for _, seq := range retries {
					if model[seq].status == command.StatusFenced && model[seq].index <= upTo {
						delete(model, seq)
					}
				}
				s.Unfence(upTo, retries...)
			},
			"": func(t *rapid.T) {
				stored, err := command.DecodeSession(s.Encode())
				if err != nil {
					t.Fatal(err)
				}
				for seq := range uint64(2 * numbers) {
					if o, _ := stored.Lookup(span(seq, 1)); (state{o.Status, o.Index}) != model[seq] {
						t.Fatalf("write %d: got %+v, want %+v", seq, o, model[seq])
					}
				}
			},
		})
	})
}
