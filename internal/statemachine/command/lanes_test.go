package command

import (
	"reflect"
	"slices"
	"testing"
)

// The background mark does not change how a command is decoded.
func TestInBackground(t *testing.T) {
	for _, cmd := range [][]byte{
		EncodeWrites(7, Proof{1}, 3, 2, []Span{{First: 1, Count: 1}}, [][]byte{EncodeWrite(Write{Ops: []Op{{Key: []byte("\x01k")}}})}),
		EncodeRegister(Proof{2}),
		EncodeResolve(7, Proof{3}, 5),
	} {
		want, err := Decode(cmd)
		if err != nil || IsInBackground(cmd) {
			t.Fatalf("%x: %v, marked %v; want no error and no mark", cmd, err, IsInBackground(cmd))
		}
		marked := InBackground(cmd)
		got, err := Decode(marked)
		if err != nil || !reflect.DeepEqual(got, want) || !IsInBackground(marked) {
			t.Errorf("%x: %+v, %v, marked %v; want %+v", marked, got, err, IsInBackground(marked), want)
		}
	}
}

// parts returns an encoded write with the given numbers of conditions, puts and deletions. value is
// the size of each put's value.
func parts(conditions, puts, deletions, value int) []byte {
	var w Write
	for range conditions {
		w.Conditions = append(w.Conditions, Condition{Kind: CondPresent, Key: []byte("\x01")})
	}
	for range puts {
		w.Ops = append(w.Ops, Op{Key: []byte("\x01k"), Value: make([]byte, value)})
	}
	for range deletions {
		w.Ops = append(w.Ops, Op{Kind: OpDelete, Key: []byte("\x01k")})
	}
	return EncodeWrite(w)
}

func TestLargeCost(t *testing.T) {
	encode := func(writes ...[]byte) []byte {
		return EncodeWrites(1<<40, Proof{1}, 300, 200, []Span{{First: 1, Count: 1}, {First: 5, Count: 9}}, writes)
	}
	small := parts(1, 2, 0, 100)
	for _, c := range []struct {
		name string
		cmd  []byte
		want int
	}{
		{"small", encode(small), 0},
		{"many small ones", encode(slices.Repeat([][]byte{small}, 1000)...), 0},
		{"just below", encode(parts(30, 30, 2, 0)), 0},
		{"conditions", encode(parts(Large, 0, 0, 0)), Large + 1},
		{"puts", encode(parts(0, Large, 0, 0)), Large + 1},
		{"deletions", encode(parts(0, 0, Large, 0)), Large + 1},
		{"a value", encode(parts(0, 1, 0, 100<<10)), 401},
		{"much of everything", encode(parts(10_000, 10_000, 10_000, 100)), 30_000 + len(parts(10_000, 10_000, 10_000, 100))/256},
		{"beside small ones", encode(small, parts(1000, 0, 0, 0), small), 1000 + 1000*4/256 + 2*3},
		{"marked", InBackground(encode(parts(Large, 0, 0, 0))), Large + 1},
		{"no writes", encode(), 0},
		{"another kind", EncodeAccess(make([]byte, 100_000)), 0},
		{"nothing", nil, 0},
		{"cut off", encode(parts(1000, 0, 0, 0))[:1000], 0},
	} {
		if got := LargeCost(c.cmd); got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
	}
}

func FuzzLargeCost(f *testing.F) {
	f.Add(EncodeWrites(7, Proof{1}, 3, 2, nil, [][]byte{parts(100, 1, 1, 1), parts(1, 100, 100, 0)}))
	f.Fuzz(func(t *testing.T, cmd []byte) {
		got := LargeCost(cmd)
		c, err := Decode(cmd)
		if err != nil {
			return
		}
		largest, elements := 0, 0
		for _, w := range c.Writes {
			n := len(w.Conditions) + len(w.Ops)
			largest, elements = max(largest, n), elements+n
		}
		if most := elements + len(cmd)/bytesPerCost; got > most || got < elements && largest >= Large {
			t.Errorf("%x: the cost is %d, want at most %d, and at least %d if a write is large",
				cmd, got, most, elements)
		}
	})
}
