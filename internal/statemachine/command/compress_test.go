package command_test

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func commandOf(writes ...command.Write) []byte {
	var encoded [][]byte
	for _, w := range writes {
		encoded = append(encoded, command.EncodeWrite(w))
	}
	return command.EncodeWrites(1, command.Proof{}, 9, 5, []command.Span{{First: 1, Count: 2}}, encoded)
}

// plainForm decodes a command and decompresses its values. It also returns how many were compressed.
func plainForm(t *testing.T, cmd []byte) (c *command.Command, compressed int) {
	t.Helper()
	c, err := command.Decode(cmd)
	require.NoError(t, err)

	for _, w := range c.Writes {
		for i, op := range w.Ops {
			if !op.Compressed {
				continue
			}
			value, err := op.PlainValue()
			mustEqual(t, len(value), op.PlainSize(), err)
			w.Ops[i] = command.Op{Kind: op.Kind, Key: op.Key, Value: value}
			compressed++
		}
	}
	return c, compressed
}

// Compress changes only the form of users' values from 8 KiB on that shrink by a quarter.
func TestCompress(t *testing.T) {
	const least = 8 << 10
	key, text := keyspace.Users.Name([]byte("k")), bytes.Repeat([]byte("text"), least/4)
	withNoise := func(percent int) []byte {
		return append(payload.Incompressible(100*percent), text[:100*(100-percent)]...)
	}

	for _, test := range []struct {
		name       string
		op         command.Op
		compressed bool
	}{
		{"a put", command.Op{Key: key, Value: text}, true},
		{"an append", command.Op{Key: key, Value: text, Kind: command.OpAppend}, true},
		{"a smaller value", command.Op{Key: key, Value: text[1:]}, false},
		{"a value that shrinks by 30%", command.Op{Key: key, Value: withNoise(65)}, true},
		{"a value that shrinks by 20%", command.Op{Key: key, Value: withNoise(80)}, false},
		{"a record of the cluster", command.Op{Key: keyspace.Lease(1), Value: text}, false},
		{"a deletion", command.Op{Key: key, Kind: command.OpDelete}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			other := command.Write{
				Conditions: []command.Condition{{Kind: command.CondValue, Key: key, Value: text}},
				Ops:        []command.Op{{Key: key, Value: []byte("small")}},
			}
			cmd := commandOf(other, command.Write{Ops: []command.Op{test.op}}, other)

			for _, cmd := range [][]byte{cmd, command.InBackground(cmd), command.WithOrder(cmd, sampleOrder)} {
				want, _ := plainForm(t, bytes.Clone(cmd))
				got, compressed := plainForm(t, command.Compress(cmd))
				mustEqual(t, compressed == 1, test.compressed, nil)
				if !reflect.DeepEqual(got, want) {
					t.Error("the command has changed")
				}
			}
		})
	}
}

func TestCompressedValuesNeedTheirLevel(t *testing.T) {
	got := command.SupportedLevels.LowestFor(command.KindWrite, sampleCompressed)
	mustEqual(t, got, uint64(command.LevelCompression), nil)
}

// Any value returns from Compress as it was. Read as a compressed one, it has its stated size, or is
// corrupt.
func FuzzCompress(f *testing.F) {
	addSeeds(f, sampleCompressed.Ops[0].Value)
	f.Fuzz(func(t *testing.T, b []byte) {
		asBlock := command.Op{Value: b, Compressed: true}
		if value, err := asBlock.PlainValue(); !errors.Is(err, storage.ErrCorrupt) {
			mustEqual(t, len(value), asBlock.PlainSize(), err)
		}

		large := bytes.Repeat(b, 10_000/(len(b)+1)+1)
		cmd := commandOf(command.Write{Ops: []command.Op{{Key: keyspace.Users.Name(b), Value: large}}})
		got, _ := plainForm(t, command.Compress(cmd))
		if !bytes.Equal(got.Writes[0].Ops[0].Value, large) {
			t.Error("the value has changed")
		}
	})
}

func BenchmarkCompressSmallValues(b *testing.B) {
	var w command.Write
	for range 100 {
		w.Ops = append(w.Ops, command.Op{Key: keyspace.Users.Name(make([]byte, 16)), Value: make([]byte, 256)})
	}
	cmd := commandOf(w)
	b.ReportAllocs()
	for b.Loop() {
		command.Compress(cmd)
	}
}
