package command_test

import (
	"fmt"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// writesOf returns n encoded writes of one key each.
func writesOf(n int) [][]byte {
	writes := make([][]byte, n)
	for i := range writes {
		writes[i] = command.EncodeWrite(command.Write{Ops: []command.Op{{Key: fmt.Appendf(nil, "key-%012d", i), Value: make([]byte, 256)}}})
	}
	return writes
}

func batchOf(n int) command.Write {
	w := command.Write{}
	for i := range n {
		w.Ops = append(w.Ops, command.Op{Key: fmt.Appendf(nil, "key-%012d", i), Value: make([]byte, 256)})
	}
	return w
}

// transactionOf returns a write that has read and rewritten n keys.
func transactionOf(n int) command.Write {
	w := batchOf(n)
	for _, op := range w.Ops {
		w.Conditions = append(w.Conditions, command.Condition{Kind: command.CondVersion, Key: op.Key, Version: 1 << 40})
	}
	w.Conditions = append(w.Conditions, command.ExpiryCheck)
	return w
}

// hotPaths lists the operations that run for every write, on one node or on all nodes.
var hotPaths = []struct {
	name   string
	do     func()
	allocs float64 // the maximum
}{
	{"encode a write", func() func() {
		w := batchOf(1)
		return func() { command.EncodeWrite(w) }
	}(), 2},
	{"encode a batch of 100", func() func() {
		w := batchOf(100)
		return func() { command.EncodeWrite(w) }
	}(), 2},
	{"encode a transaction", func() func() {
		w := transactionOf(4)
		return func() { command.EncodeWrite(w) }
	}(), 2},
	{"group 64 writes", func() func() {
		writes := writesOf(64)
		return func() { command.EncodeWrites(1, secret, 2, 3, nil, writes) }
	}(), 2},
	{"decode 64 writes", func() func() {
		c := command.EncodeWrites(1, secret, 2, 3, nil, writesOf(64))
		return func() { mustDecode(c) }
	}(), 3 + 64}, // one allocation for each write's operations
	{"decode a batch of 100", func() func() {
		c := command.EncodeWrites(1, secret, 2, 3, nil, [][]byte{command.EncodeWrite(batchOf(100))})
		return func() { mustDecode(c) }
	}(), 3 + 1},
	{"decode a transaction", func() func() {
		c := command.EncodeWrites(1, secret, 2, 3, nil, [][]byte{command.EncodeWrite(transactionOf(4))})
		return func() { mustDecode(c) }
	}(), 3 + 2},
	{"find no lifetimes in a batch of 100", func() func() {
		w := batchOf(100)
		return func() { w.Lifetimes() }
	}(), 0},
}

func mustDecode(c []byte) {
	if _, err := command.Decode(c); err != nil {
		panic(err)
	}
}

func BenchmarkHotPaths(b *testing.B) {
	for _, p := range hotPaths {
		b.Run(p.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				p.do()
			}
		})
	}
}

func TestAllocationsOfHotPaths(t *testing.T) {
	if testmode.Race {
		t.Skip("with the race detector, a sync.Pool forgets at random")
	}
	for _, p := range hotPaths {
		if got := testing.AllocsPerRun(100, p.do); got > p.allocs {
			t.Errorf("%s: %v allocations, want %v at most", p.name, got, p.allocs)
		}
	}
}
