package statemachine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Like TestSameLogGivesSameState, but with more outcomes than a session retains, with more data per
// Apply than MaxBatch, and with writers that retry their commands.
func TestSameLongLogGivesSameState(t *testing.T) {
	testmode.OnlyDeep(t)
	for seed := range uint64(2) {
		logs := longLog(rand.New(rand.NewPCG(seed, 0)))
		want, one := replay(t, logs, func() int { return 1 }, nil)
		sum := one.checksum(t)
		for name, restart := range map[string]func(*machine) *machine{
			"without restarts": nil,
			"with restarts":    func(m *machine) *machine { return newMachine(t, m.Store()) },
			"with installs":    func(m *machine) *machine { return newMachine(t, install(t, m.Store())) },
		} {
			r := rand.New(rand.NewPCG(seed, 1))
			got, m := replay(t, logs, func() int { return 1 + r.IntN(150) }, restart)
			for i := range logs {
				if got[i] != want[i] {
					t.Fatalf("seed %d, %s: entry %d gave %q, one by one %q", seed, name, i, got[i], want[i])
				}
			}
			if m.checksum(t) != sum {
				t.Errorf("seed %d, %s: another checksum than one by one", seed, name)
			}
		}
	}
}

// replay applies a log in batches, and restarts the machine after some of them.
func replay(t *testing.T, logs []Entry, size func() int, restart func(*machine) *machine) ([]string, *machine) {
	m := freshMachine(t)
	var results []string
	for len(logs) > 0 {
		n := min(size(), len(logs))
		results = append(results, summaries(m.results(t, logs[:n]...))...)
		logs = logs[n:]
		if restart != nil && n%2 == 0 {
			m = restart(m)
		}
	}
	return results, m
}

// writer sends commands under a session.
type writer struct {
	session, next, low uint64
	sent               [][]byte
}

// longLog returns random commands of a few writers.
func longLog(r *rand.Rand) (logs []Entry) {
	var writers []*writer
	for index := uint64(1); index <= 1000; index++ {
		if len(writers) < 4 || r.IntN(200) == 0 {
			writers = append(writers, &writer{session: index, next: 1})
			logs = append(logs, registerEntry(index))
			continue
		}
		w := writers[r.IntN(len(writers))]
		if r.IntN(500) > 0 {
			w = writers[0] // this writer has more in flight than a session retains
		}
		logs = append(logs, entry(index, w.send(r, index)))
	}
	return logs
}

func (w *writer) send(r *rand.Rand, index uint64) []byte {
	switch p := r.IntN(100); {
	case p < 10 && len(w.sent) > 0:
		return w.sent[r.IntN(len(w.sent))]
	case p < 20:
		return command.EncodeResolve(w.session, secretOf(w.session), r.Uint64N(w.next+3))
	case p < 21:
		w.low = w.next - r.Uint64N(w.next)
	}
	var kept []command.Span
	if w.low > 10 {
		kept = []command.Span{{First: w.low - 9, Count: 3}, {First: w.low - 2, Count: 1}}
	}
	var writes [][]byte
	for range 1 + r.IntN(3) {
		writes = append(writes, command.EncodeWrite(randomWrite(r, index)))
	}
	cmd := command.EncodeWrites(w.session, secretOf(w.session), w.next, w.low, kept, writes)
	w.next += uint64(len(writes) + r.IntN(2)) // sometimes skip a number, as if a write was lost
	w.sent = append(w.sent, cmd)
	return cmd
}

// randomWrite returns a write with conditions that hold about half of the time.
func randomWrite(r *rand.Rand, index uint64) (w command.Write) {
	key := func() []byte { return fmt.Appendf(nil, "key-%d", r.IntN(20)) }
	for range r.IntN(3) {
		c := command.Condition{Kind: command.ConditionKind(1 + r.IntN(4)), Key: key(), Value: []byte{byte(r.IntN(2))}}
		if c.Kind == command.CondVersion && r.IntN(2) == 0 {
			c.Version = r.Uint64N(index)
		}
		if c.Kind == command.CondRange {
			c.Version = index - r.Uint64N(min(index, 10))
			c.Limit = append(slices.Clone(c.Key), 0)
		}
		w.Conditions = append(w.Conditions, c)
	}
	for range 1 + r.IntN(3) {
		op := command.Op{Kind: command.OpKind(r.IntN(3)), Key: key()}
		switch {
		case op.Kind == command.OpDelete:
		case r.IntN(300) == 0:
			op.Value = bytes.Repeat([]byte{1}, MaxBatch/3)
		default:
			op.Value = []byte{byte(r.IntN(2))}
		}
		w.Ops = append(w.Ops, op)
	}
	return w
}
