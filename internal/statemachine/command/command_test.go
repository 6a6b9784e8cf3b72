package command_test

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
)

var clusterID = []byte("0123456789abcdef")

var secret = command.Proof([]byte("fedcba9876543210"))

// sampleWrite contains every kind of condition and operation.
var sampleWrite = command.Write{
	Conditions: []command.Condition{
		{Kind: command.CondVersion, Key: []byte("k"), Version: 300},
		{Kind: command.CondRange, Key: []byte("a"), Limit: []byte("b"), Version: 7},
		{Kind: command.CondRange, Key: []byte("a"), Limit: []byte{}},
		{Kind: command.CondPresent, Key: []byte("k")},
		{Kind: command.CondValue, Key: []byte("k"), Value: []byte{}},
	},
	Ops: []command.Op{
		{Key: []byte("p"), Value: []byte("v")},
		{Key: []byte("e"), Value: []byte{}},
		{Key: []byte("x"), Kind: command.OpDelete},
		{Key: []byte("l/"), Kind: command.OpAppend, Value: []byte("v")},
	},
}

// sampleCompressed puts and appends "vvvvvvvv", as a snappy block of a literal and a copy.
var sampleCompressed = command.Write{Ops: []command.Op{
	{Key: []byte("p"), Value: []byte("\x08\x00v\x0d\x01"), Compressed: true},
	{Key: []byte("l/"), Kind: command.OpAppend, Value: []byte("\x08\x00v\x0d\x01"), Compressed: true},
}}

func span(first, count uint64) command.Span { return command.Span{First: first, Count: count} }

// sampleOutcomes contains an applied, a partly rejected and a canceled outcome.
var sampleOutcomes = []command.Outcome{
	{Span: span(2, 1), Index: 7},
	{Span: span(3, 300), Index: 9, Rejected: []command.Rejection{{Write: 3}, {Write: 302, Condition: 5, TooOld: true}}},
	{Span: span(400, 1), Status: command.StatusCancelled, Index: 8},
}

// sampleSession returns a session with a low-water mark, and kept outcomes below it.
func sampleSession() *command.Session {
	s := &command.Session{LastIndex: 9, Secret: secret}
	s.Record(sampleOutcomes[0])
	s.Advance(300, []command.Span{span(2, 1), span(4, 2)})
	s.Record(sampleOutcomes[2])
	return s
}

var sampleOrder = command.Order{
	Abandoned: []command.Abandoned{
		{Session: 4, Proof: secret, Writes: []command.Span{span(5, 2), span(300, 1)}},
		{Session: 70000, Proof: secret, Writes: []command.Span{span(1<<40, 1)}},
	},
	Passes: 9,
}

// Existing logs and state stores contain these encodings, so they must not change.
func TestGoldenCommands(t *testing.T) {
	write := command.EncodeWrite(sampleWrite)
	golden.Compare(t, "testdata/format.golden", []golden.Encoding{
		{Name: "init", Bytes: command.EncodeInit(clusterID)},
		{Name: "register", Bytes: command.EncodeRegister(secret)},
		{Name: "admit", Bytes: command.EncodeAdmit("a", clusterID)},
		{Name: "location", Bytes: command.EncodeLocation("a", command.Location{Region: "eu", Zone: "a", Standby: true})},
		{Name: "write", Bytes: write},
		{Name: "write with expiries", Bytes: command.EncodeWrite(sampleExpiries)},
		{Name: "write with compressed values", Bytes: command.EncodeWrite(sampleCompressed)},
		{Name: "command without writes", Bytes: command.EncodeWrites(1, secret, 2, 3, nil, nil)},
		{
			Name:  "command of two writes",
			Bytes: command.EncodeWrites(70000, secret, 256, 1<<40, []command.Span{span(5, 2), span(300, 1)}, [][]byte{write, {0x90, 0x90}}),
		},
		{Name: "resolve", Bytes: command.EncodeResolve(1, secret, 300)},
		{Name: "end", Bytes: command.EncodeEnd(300, secret)},
		{Name: "level", Bytes: command.EncodeLevel(command.Level{Number: 2, Since: "1.0"})},
		{Name: "access", Bytes: command.EncodeAccess([]byte{1})},
		{
			Name:  "access in a session",
			Bytes: command.EncodeSessionAccess(1, secret, 300, 7, []command.Span{span(5, 2)}, []byte{1}),
		},
		{Name: "ordered", Bytes: command.WithOrder(command.EncodeWrites(1, secret, 2, 3, nil, nil), sampleOrder)},
		{Name: "previous", Bytes: command.EncodePrevious([][]byte{{1, 'a'}, {1, 'b'}})},
		{Name: "result", Bytes: command.EncodeResult(command.Result{Index: 10, Outcomes: sampleOutcomes})},
		{Name: "result without a session", Bytes: command.EncodeResult(command.Result{Status: command.StatusNoSession, Index: 10})},
		{Name: "session", Bytes: sampleSession().Encode()},
		{Name: "stamp of a member", Bytes: command.EncodeStamp(command.Stamp{Time: 1800000000000000})},
		{Name: "stamp with a checksum", Bytes: command.AppendChecksum(command.EncodeStamp(command.Stamp{Time: 1}), []byte("command"))},
		{Name: "stamp of a client", Bytes: command.EncodeStamp(command.Stamp{Time: 1, Caller: "client:a"})},
	})
}

func bytesGen() *rapid.Generator[[]byte] {
	return rapid.OneOf(rapid.Just([]byte{}), rapid.SliceOfN(rapid.Byte(), 1, 40), rapid.Just(bytes.Repeat([]byte{7}, 300)))
}

// keyGen draws keys that are not system keys.
func keyGen() *rapid.Generator[[]byte] {
	return bytesGen().Filter(func(key []byte) bool { return !keyspace.IsSystem(key) })
}

func opGen() *rapid.Generator[command.Op] {
	return rapid.Custom(func(t *rapid.T) command.Op {
		op := command.Op{Key: keyGen().Draw(t, "key"), Kind: command.OpKind(rapid.IntRange(0, 2).Draw(t, "kind"))}
		if op.Kind != command.OpDelete {
			op.Value = bytesGen().Draw(t, "value")
		}
		return op
	})
}

func conditionGen() *rapid.Generator[command.Condition] {
	return rapid.Custom(func(t *rapid.T) command.Condition {
		c := command.Condition{Key: keyGen().Draw(t, "key"), Kind: command.ConditionKind(rapid.IntRange(1, 4).Draw(t, "kind"))}
		switch c.Kind {
		case command.CondVersion:
			c.Version = rapid.Uint64().Draw(t, "version")
		case command.CondValue:
			c.Value = bytesGen().Draw(t, "value")
		case command.CondRange:
			c.Limit = bytesGen().Draw(t, "limit")
			c.Version = rapid.Uint64().Draw(t, "version")
		}
		return c
	})
}

// writeGen draws writes in the form that decoding returns: absent lists are nil, all other slices
// are not.
func writeGen() *rapid.Generator[command.Write] {
	return rapid.Custom(func(t *rapid.T) command.Write {
		var w command.Write
		for range rapid.IntRange(0, 20).Draw(t, "conditions") {
			w.Conditions = append(w.Conditions, conditionGen().Draw(t, "condition"))
		}
		for range rapid.IntRange(0, 20).Draw(t, "ops") {
			w.Ops = append(w.Ops, opGen().Draw(t, "op"))
		}
		return w
	})
}

// spansGen draws spans that are ascending and do not overlap.
func spansGen(most int) *rapid.Generator[[]command.Span] {
	return rapid.Custom(func(t *rapid.T) (spans []command.Span) {
		end := rapid.SampledFrom([]uint64{0, 1 << 40}).Draw(t, "from")
		for range rapid.IntRange(0, most).Draw(t, "spans") {
			s := span(end+rapid.Uint64Range(0, 300).Draw(t, "gap"), rapid.Uint64Range(1, 300).Draw(t, "count"))
			spans = append(spans, s)
			end = s.End()
		}
		return spans
	})
}

func resultGen() *rapid.Generator[command.Result] {
	return rapid.Custom(func(t *rapid.T) command.Result {
		r := command.Result{
			Status: command.Status(rapid.Uint8().Draw(t, "status")),
			Index:  rapid.Uint64().Draw(t, "index"),
		}
		for _, s := range spansGen(20).Draw(t, "spans") {
			o := command.Outcome{
				Span:   s,
				Status: command.Status(rapid.Uint8().Draw(t, "status")),
				Index:  rapid.Uint64Range(0, r.Index).Draw(t, "index"),
			}
			for seq := s.First; seq < s.End() && rapid.Bool().Draw(t, "rejected"); seq++ {
				o.Rejected = append(o.Rejected, command.Rejection{
					Write:     seq,
					Condition: rapid.Uint32().Draw(t, "condition"),
					TooOld:    rapid.Bool().Draw(t, "too old"),
				})
			}
			r.Outcomes = append(r.Outcomes, o)
		}
		return r
	})
}

func TestRoundTrip(t *testing.T) {
	t.Run("commands", rapid.MakeCheck(func(t *rapid.T) {
		want := &command.Command{
			Kind:    command.KindWrite,
			Writes:  []command.Write{},
			Session: rapid.Uint64().Draw(t, "session"),
			Proof:   secret,
			Seq:     rapid.Uint64Range(0, math.MaxUint64-5).Draw(t, "seq"),
			Kept:    spansGen(command.MaxKept).Draw(t, "kept"),
		}
		if n := len(want.Kept); n > 0 {
			want.Low = want.Kept[n-1].End()
		}
		want.Low += rapid.Uint64Range(0, 300).Draw(t, "low")

		var encoded [][]byte
		for range rapid.IntRange(0, 5).Draw(t, "writes") {
			w := writeGen().Draw(t, "write")
			want.Writes = append(want.Writes, w)
			encoded = append(encoded, command.EncodeWrite(w))
		}

		got, err := command.Decode(command.EncodeWrites(want.Session, want.Proof, want.Seq, want.Low, want.Kept, encoded))
		mustEqual(t, got, want, err)
	}))

	t.Run("writes", rapid.MakeCheck(func(t *rapid.T) {
		want := writeGen().Draw(t, "write")
		got, err := command.DecodeWrite(command.EncodeWrite(want))
		mustEqual(t, got, want, err)
	}))

	t.Run("results", rapid.MakeCheck(func(t *rapid.T) {
		want := resultGen().Draw(t, "result")
		got, err := command.DecodeResult(command.EncodeResult(want))
		mustEqual(t, got, want, err)
	}))

	t.Run("the other commands", func(t *testing.T) {
		got, err := command.Decode(command.EncodeInit(clusterID))
		mustEqual(t, got, &command.Command{Kind: command.KindInit, ClusterID: clusterID}, err)

		got, err = command.Decode(command.EncodeRegister(secret))
		mustEqual(t, got, &command.Command{Kind: command.KindRegister, Proof: secret}, err)

		got, err = command.Decode(command.EncodeResolve(math.MaxUint64, secret, math.MaxUint64-1))
		mustEqual(t, got, &command.Command{Kind: command.KindResolve, Session: math.MaxUint64, Proof: secret, Seq: math.MaxUint64 - 1}, err)

		got, err = command.Decode(command.EncodeEnd(7, secret))
		mustEqual(t, got, &command.Command{Kind: command.KindEnd, Session: 7, Proof: secret}, err)

		if command.IsAdmit(nil) || command.IsAdmit(command.EncodeRegister(secret)) || !command.IsAdmit(command.EncodeAdmit("", clusterID)) {
			t.Error("IsAdmit takes one for the other")
		}

		got, err = command.Decode(command.EncodeAdmit("/ip4/10.0.0.1/tcp/9490", clusterID))
		mustEqual(t, got, &command.Command{Kind: command.KindAdmit, Address: "/ip4/10.0.0.1/tcp/9490", Incarnation: clusterID}, err)
	})
}

type tb interface {
	Helper()
	Fatalf(string, ...any)
}

func mustEqual(t tb, got, want any, err error) {
	t.Helper()
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, %v\nwant %+v", got, err, want)
	}
}

func TestEmptyValueIsNotADeletion(t *testing.T) {
	for _, test := range []struct {
		name   string
		op     command.Op
		delete bool
	}{
		{"nil value", command.Op{Key: []byte("k")}, false},
		{"empty value", command.Op{Key: []byte("k"), Value: []byte{}}, false},
		{"deletion", command.Op{Key: []byte("k"), Kind: command.OpDelete}, true},
		{"deletion with a value, which does not count", command.Op{Key: []byte("k"), Kind: command.OpDelete, Value: []byte("v")}, true},
		{"nil value appended", command.Op{Key: []byte("k"), Kind: command.OpAppend}, false},
	} {
		w, err := command.DecodeWrite(command.EncodeWrite(command.Write{Ops: []command.Op{test.op}}))
		if err != nil || len(w.Ops) != 1 {
			t.Fatalf("%s: %+v, %v; want one operation", test.name, w, err)
		}
		got := w.Ops[0]
		if (got.Kind == command.OpDelete) != test.delete {
			t.Errorf("%s: decoded as kind %v, want a deletion: %t", test.name, got.Kind, test.delete)
		}
		if got.Key == nil {
			t.Errorf("%s: the key is nil, want non-nil", test.name)
		}
		if (got.Value == nil) != test.delete || len(got.Value) != 0 {
			t.Errorf("%s: the value is %#v, want nil for a deletion, and otherwise empty", test.name, got.Value)
		}
	}
}

// A node that misreads an entry diverges from the other nodes. So anything but a well-formed
// command of this version is an error.
func TestDecodersRefuseInvalidInput(t *testing.T) {
	decode := func(b []byte) error { _, err := command.Decode(b); return err }
	decodeWrite := func(b []byte) error { _, err := command.DecodeWrite(b); return err }
	decodeResult := func(b []byte) error { _, err := command.DecodeResult(b); return err }
	decodeSession := func(b []byte) error { _, err := command.DecodeSession(b); return err }
	const proof = "c410 00000000000000000000000000000000"
	for _, test := range []struct {
		name   string
		decode func([]byte) error
		hex    string
	}{
		{"an empty entry", decode, ""},
		{"version 0", decode, "00 02" + proof},
		{"an earlier version", decode, "02 02" + proof},
		{"a later version", decode, "04 02" + proof},
		{"an entry without a kind", decode, "03"},
		{"kind 0", decode, "03 00"},
		{"an unknown kind", decode, "03 7f"},
		{"a kind that is 2 in its low byte only", decode, "03 cd0102"},
		{"a kind that is a float", decode, "03 cb4000000000000000"},
		{"a kind that is a string", decode, "03 a132"},
		{"bytes after a register", decode, "03 02" + proof + "00"},
		{"a register without a secret", decode, "03 02"},
		{"a secret that is short", decode, "03 02 c40f" + strings.Repeat("00", 15)},
		{"a proof that is long", decode, "03 06 01 c411" + strings.Repeat("00", 17)},
		{"a proof that is nil", decode, "03 06 01 c0"},
		{"bytes after an end", decode, "03 06 01" + proof + "00"},
		{"bytes after an init", decode, "03 01 c410" + strings.Repeat("00", 17)},
		{"bytes after writes", decode, "03 03 01" + proof + "01 01 90 90 90"},
		{"bytes after a resolve", decode, "03 05 01" + proof + "01 01"},
		{"a resolve of a number that no write can have", decode, "03 05 01" + proof + "cfffffffffffffffff"},
		{"a cluster id that is short", decode, "03 01 c40f" + strings.Repeat("00", 15)},
		{"a cluster id that is long", decode, "03 01 c411" + strings.Repeat("00", 17)},
		{"a cluster id that is nil", decode, "03 01 c0"},
		{"a session cut short", decode, "03 03 cf0000"},
		{"a command without writes array", decode, "03 03 01" + proof + "01 01 90"},
		{"a writes array of nil", decode, "03 03 01" + proof + "01 01 90 c0"},
		{"more writes announced than there are bytes", decode, "03 03 01" + proof + "01 01 90 92 9090"},
		{"writes beyond all memory", decode, "03 03 01" + proof + "01 01 90 ddffffffff 9090"},
		{"a write cut short", decode, "03 03 01" + proof + "01 01 90 91 90"},
		{"more writes than there are numbers left", decode, "03 03 01" + proof + "cffffffffffffffffe 01 90 92 9090 9090"},
		{"an empty span that is kept", decode, "03 03 01" + proof + "0a 09 91 0100 90"},
		{"a span that reaches beyond the low mark", decode, "03 03 01" + proof + "0a 09 91 0505 90"},
		{"a second span that does", decode, "03 03 01" + proof + "0a 09 92 0501 0401 90"},
		{"a span that reaches beyond all numbers", decode, "03 03 01" + proof + "0a 09 91 05 cfffffffffffffffff 90"},
		{"a second span that begins beyond all numbers", decode, "03 03 01" + proof + "0a 09 92 0501 cfffffffffffffffff 01 90"},
		{"too many spans", decode, "03 03 01" + proof + "cd1000 cd1000 dc0041" + strings.Repeat("0101", 65) + "90"},

		{"an empty write", decodeWrite, ""},
		{"bytes after a write", decodeWrite, "9090 00"},
		{"condition kind 0", decodeWrite, "91 00 c4016b 00 90"},
		{"condition kind 6", decodeWrite, "91 06 c4016b 00 90"},
		{"a condition kind that is 1 in its low byte only", decodeWrite, "91 cd0101 c4016b 00 90"},
		{"conditions beyond the input", decodeWrite, "dd7fffffff 90"},
		{"ops beyond the input", decodeWrite, "90 ddffffffff c4016bc0"},
		{"a key beyond the input", decodeWrite, "90 91 c6ffffffff 6b c0"},
		{"a value one byte beyond the input", decodeWrite, "90 91 c4016b c402 00"},
		{"a put to a system key", decodeWrite, "90 91 c4020061 c400"},
		{"a deletion of a system key", decodeWrite, "90 91 c4020061 c0"},
		{"an append to a system key", decodeWrite, "90 91 c4020061 02 c400"},
		{"a condition on a system key", decodeWrite, "91 03 c4020061 90"},
		{"an empty key", decodeWrite, "90 91 c400 c400"},
		{"a nil key", decodeWrite, "90 91 c0 c400"},
		{"an op without a value", decodeWrite, "90 91 c4016b"},
		{"an op of kind 1, which is told by its value", decodeWrite, "90 91 c4016b 01 c400"},
		{"an op of kind 4", decodeWrite, "90 91 c4016b 04 c400"},
		{"a compressed nil", decodeWrite, "90 91 c4016b 03 c0"},
		{"an appended nil", decodeWrite, "90 91 c4016b 02 c0"},
		{"a range condition without a limit", decodeWrite, "91 02 c4016b c0 00 90"},
		{"a range condition without a version", decodeWrite, "91 02 c4016b c4016c 90"},
		{"a value condition without a value", decodeWrite, "91 04 c4016b 90"},

		{"an empty result", decodeResult, ""},
		{"bytes after a result", decodeResult, "00 01 90 00"},
		{"a status that is 0 in its low byte only", decodeResult, "cd0100 01 90"},
		{"outcomes beyond the input", decodeResult, "00 01 ddffffffff 00"},
		{"an empty outcome", decodeResult, "00 01 91 0100 00 00 90"},
		{"an outcome beyond all numbers", decodeResult, "00 01 91 02 cfffffffffffffffff 00 00 90"},
		{"an outcome later than the result", decodeResult, "00 01 91 0101 00 02 90"},
		{"a rejected write that is none of the outcome's", decodeResult, "00 01 91 0102 00 00 91 0200"},
		{"a write rejected twice", decodeResult, "00 01 91 0102 00 00 92 0100 0100"},
		{"a condition beyond 32 bits", decodeResult, "00 01 91 0102 00 00 91 00 cf0000000200000000"},

		{"an empty session", decodeSession, ""},
		{"bytes after a session", decodeSession, "01" + proof + "01 90 90 00"},
		{"outcomes beyond the input", decodeSession, "01" + proof + "01 90 ddffffffff 00"},
		{"an outcome cut short", decodeSession, "01" + proof + "01 90 91 01 01 00"},
		{"a span that reaches beyond the low mark", decodeSession, "01" + proof + "09 91 0505 90"},
	} {
		b, err := hex.DecodeString(strings.ReplaceAll(test.hex, " ", ""))
		require.NoError(t, err)
		if err := test.decode(b); !errors.Is(err, command.ErrMalformed) {
			t.Errorf("%s: got %v, want ErrMalformed", test.name, err)
		} else if strings.Contains(err.Error(), "this program knows") && !strings.Contains(test.name, "version") {
			t.Errorf("%s: the input does not get past the version check: %v", test.name, err)
		}
	}
}

// Each proper prefix of a valid encoding is refused.
func TestDecodersRefuseTruncation(t *testing.T) {
	write := command.EncodeWrite(sampleWrite)
	for _, test := range []struct {
		name   string
		valid  []byte
		decode func([]byte) error
	}{
		{"init", command.EncodeInit(clusterID), func(b []byte) error { _, err := command.Decode(b); return err }},
		{
			"writes", command.EncodeWrites(1000, secret, 2, 30, []command.Span{span(3, 4)}, [][]byte{write, write}),
			func(b []byte) error { _, err := command.Decode(b); return err },
		},
		{"write", write, func(b []byte) error { _, err := command.DecodeWrite(b); return err }},
		{"resolve", command.EncodeResolve(1000, secret, 1000), func(b []byte) error { _, err := command.Decode(b); return err }},
		{
			"result", command.EncodeResult(command.Result{Index: 1000, Outcomes: sampleOutcomes}),
			func(b []byte) error { _, err := command.DecodeResult(b); return err },
		},
		{"session", sampleSession().Encode(), func(b []byte) error { _, err := command.DecodeSession(b); return err }},
	} {
		if err := test.decode(test.valid); err != nil {
			t.Errorf("%s: %v", test.name, err)
		}
		for n := range test.valid {
			if err := test.decode(test.valid[:n]); !errors.Is(err, command.ErrMalformed) {
				t.Errorf("%s cut to %d bytes: got %v, want ErrMalformed", test.name, n, err)
			}
		}
	}
}

// Decoded slices alias the input, but appending to them does not change it.
func TestDecodedSlicesHaveNoSpareCapacity(t *testing.T) {
	b := command.EncodeWrites(1, secret, 2, 3, nil, [][]byte{command.EncodeWrite(sampleWrite)})
	before := bytes.Clone(b)
	c, err := command.Decode(b)
	require.NoError(t, err)
	for _, op := range c.Writes[0].Ops {
		_, _ = append(op.Key, "longer"...), append(op.Value, "longer"...)
	}
	if !bytes.Equal(b, before) {
		t.Errorf("the input is %x, and was %x", b, before)
	}
}

// The memory for decoding depends on the size of the input, not on the lengths in it.
func TestDecodingMemoryIsProportional(t *testing.T) {
	head, _ := hex.DecodeString("030301" + "c410" + strings.Repeat("00", 16) + "010190")
	n := len(head)
	announce := func(n uint32) []byte { return []byte{0xdd, byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)} }
	const many = 1 << 16
	for _, test := range []struct {
		name  string
		input []byte
	}{
		{"an array of 4 billion", append(append(head[:n:n], announce(math.MaxUint32)...), 0x90, 0x90)},
		{"bytes of length 4 billion", append(append(head[:n:n], 0x91, 0x90, 0x91), 0xc6, 0xff, 0xff, 0xff, 0xff)},
		{"bytes of length 100 million", append(append(head[:n:n], 0x91, 0x90, 0x91), 0xc6, 0x05, 0xf5, 0xe1, 0x00)},
		{"an array of all that is left, and its first element is wrong",
			append(append(head[:n:n], announce(many)...), bytes.Repeat([]byte{0xc1}, many)...)},
		{"arrays in arrays", append(append(head[:n:n], announce(many)...), bytes.Repeat(announce(many), many/5+1)...)},
		{"empty writes", append(append(head[:n:n], announce(many)...), bytes.Repeat([]byte{0x90}, 2*many)...)},
		{"empty ops", append(append(append(head[:n:n], 0x91, 0x90), announce(many)...), bytes.Repeat([]byte{0xc4, 0, 0xc0}, many)...)},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := command.Decode(test.input)
		runtime.ReadMemStats(&after)
		got, limit := after.TotalAlloc-before.TotalAlloc, uint64(64<<10+150*len(test.input))
		if got > limit {
			t.Errorf("%s: %d bytes allocated for an input of %d (err %v), want at most %d", test.name, got, len(test.input), err, limit)
		}
	}
}

// addSeeds adds valid encodings to the fuzz corpus, along with truncated and corrupted variants.
func addSeeds(f *testing.F, valid ...[]byte) {
	for _, b := range valid {
		f.Add(b)
		for i := range b {
			f.Add(b[:i])
			damaged := bytes.Clone(b)
			damaged[i] ^= 0xff
			f.Add(damaged)
		}
	}
	f.Add(append(command.EncodeWrites(1, secret, 1, 1, nil, nil)[:24], 0xdd, 0xff, 0xff, 0xff, 0xff))
}

// encodeCommand is the inverse of Decode.
func encodeCommand(c *command.Command) []byte {
	switch c.Kind {
	case command.KindInit:
		return command.EncodeInit(c.ClusterID)
	case command.KindRegister:
		return command.EncodeRegister(c.Proof)
	case command.KindAdmit:
		return command.EncodeAdmit(c.Address, c.Incarnation)
	case command.KindLocation:
		return command.EncodeLocation(c.Address, c.Location)
	case command.KindWrite:
		encoded := make([][]byte, len(c.Writes))
		for i, w := range c.Writes {
			encoded[i] = command.EncodeWrite(w)
		}
		return command.EncodeWrites(c.Session, c.Proof, c.Seq, c.Low, c.Kept, encoded)
	case command.KindResolve:
		return command.EncodeResolve(c.Session, c.Proof, c.Seq)
	case command.KindEnd:
		return command.EncodeEnd(c.Session, c.Proof)
	case command.KindLevel:
		return command.EncodeLevel(command.Level{Number: c.Level, Since: c.Since})
	case command.KindPrevious:
		return command.EncodePrevious(c.Prefixes)
	case command.KindAccess:
		return command.EncodeAccess(c.Access)
	}
	panic(fmt.Sprintf("kind %d was decoded", c.Kind))
}

func FuzzDecode(f *testing.F) {
	write := command.EncodeWrite(sampleWrite)
	addSeeds(f,
		command.EncodeInit(clusterID),
		command.EncodeRegister(secret),
		command.EncodeAdmit("/ip4/10.0.0.1/tcp/9490", clusterID),
		command.EncodeWrites(1, secret, 2, 30, []command.Span{span(3, 4)}, [][]byte{write, write}),
		command.EncodeResolve(1, secret, 2),
		command.EncodeEnd(3, secret),
		command.EncodeLevel(command.Level{Number: 2, Since: "1.0"}),
		command.EncodeAccess([]byte{1}),
		command.EncodePrevious([][]byte{{1}, {1, 'a'}}),
		command.EncodeLocation("a", command.Location{Region: "eu", Standby: true}),
	)

	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := command.Decode(b)
		if err != nil {
			mustBeMalformed(t, err)
			return
		}
		again, err := command.Decode(encodeCommand(c))
		mustEqual(t, again, c, err)
	})
}

func FuzzDecodeWrite(f *testing.F) {
	addSeeds(f, command.EncodeWrite(sampleWrite), command.EncodeWrite(sampleCompressed))
	f.Fuzz(func(t *testing.T, b []byte) {
		w, err := command.DecodeWrite(b)
		if err != nil {
			mustBeMalformed(t, err)
			return
		}
		again, err := command.DecodeWrite(command.EncodeWrite(w))
		mustEqual(t, again, w, err)
	})
}

func FuzzDecodeResult(f *testing.F) {
	addSeeds(f, command.EncodeResult(command.Result{Index: 70000, Outcomes: sampleOutcomes}))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := command.DecodeResult(b)
		if err != nil {
			mustBeMalformed(t, err)
			return
		}
		again, err := command.DecodeResult(command.EncodeResult(r))
		mustEqual(t, again, r, err)
	})
}

func FuzzDecodeSession(f *testing.F) {
	addSeeds(f, sampleSession().Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := command.DecodeSession(b)
		if err != nil {
			mustBeMalformed(t, err)
			return
		}
		again, err := command.DecodeSession(s.Encode())
		mustEqual(t, again, s, err)
	})
}

func mustBeMalformed(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, command.ErrMalformed) {
		t.Fatalf("got %v, want ErrMalformed", err)
	}
}

func TestAppendedAt(t *testing.T) {
	for _, index := range []uint64{1, 12, 70000, 1<<40 - 1, 1_800_000_000_000_000} {
		for _, prefix := range []string{"", "log/"} {
			if got := command.AppendedAt([]byte(prefix + command.AppendSuffix(index, 1))); got != index {
				t.Errorf("a key appended to %q has index %d, want %d", prefix, got, index)
			}
		}
	}
	for _, key := range []string{
		"000000001a2b3c4d5e60", // a number in the format %020x
		"", "k", "00000001766260123450", "d6f0c7c1b0e14b3fa2f7d9cbb1e9a5d0", "d6f0c7c1b0e10031a2f7d9cbb1e9a5d0",
		command.AppendSuffix(1, 1)[1:], command.AppendSuffix(1, 1) + "1", strings.ToUpper(command.AppendSuffix(1, 1)),
	} {
		if got := command.AppendedAt([]byte(key)); got != 0 {
			t.Errorf("%q was appended at index %d, want 0", key, got)
		}
	}
}
