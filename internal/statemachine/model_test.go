package statemachine

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/conflict"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// stateModel is a reference model of the state machine. It applies entries to maps, one at a time.
type stateModel struct {
	values   map[string]string
	versions map[string]uint64
	sessions map[uint64]*sessionModel

	// For range conditions: written maps each key to the latest entry that wrote or deleted it.
	// asked is the last entry with a query. If asked is not 0, all writes after horizon are known.
	written        map[string]uint64
	horizon, asked uint64
}

// sessionModel stores all outcomes, and marks the outcomes that a real session would have dropped.
type sessionModel struct {
	last      uint64 // the index of its last command
	low       uint64
	outcomes  map[uint64]outcomeModel
	forgotten map[uint64]bool
}

type outcomeModel struct {
	status    command.Status
	index     uint64
	rejected  bool
	condition uint32
	tooOld    bool
}

func (o outcomeModel) String() string {
	switch {
	case o.status == command.StatusForgotten:
		return "forgotten"
	case o.status == command.StatusCancelled:
		return "cancelled"
	case o.tooOld:
		return fmt.Sprintf("rejected@%d/%d, too old", o.index, o.condition)
	case o.rejected:
		return fmt.Sprintf("rejected@%d/%d", o.index, o.condition)
	}
	return fmt.Sprintf("@%d", o.index)
}

// membershipEntry returns a configuration entry. A trailing "*" marks a voter.
func membershipEntry(index uint64, members ...string) Entry {
	return Entry{Index: index, Term: 1, Kind: Membership, Data: []byte(strings.Join(members, " "))}
}

func newStateModel() *stateModel {
	return &stateModel{
		values:   map[string]string{},
		versions: map[string]uint64{},
		sessions: map[uint64]*sessionModel{},
		written:  map[string]uint64{},
	}
}

// apply applies an entry, and returns the expected result as text.
func (m *stateModel) apply(t tester, l Entry) string {
	t.Helper()
	if l.Kind == Membership {
		return ""
	}
	c, err := command.Decode(l.Data)
	require.NoError(t, err)

	s := m.sessions[c.Session]
	if s != nil && l.Index-s.last > SessionLife {
		s = nil
		delete(m.sessions, c.Session)
	}
	switch {
	case c.Kind == command.KindInit, c.Kind == command.KindAdmit:
		return ""
	case c.Kind == command.KindRegister:
		m.sessions[l.Index] = &sessionModel{last: l.Index, outcomes: map[uint64]outcomeModel{}, forgotten: map[uint64]bool{}}
		return ""
	case s == nil, !mayUse(c):
		return "no session"
	}

	s.last = l.Index
	if c.Kind == command.KindEnd {
		delete(m.sessions, c.Session)
		return ""
	}
	if c.Kind == command.KindResolve {
		return s.once(c.Seq, func() outcomeModel { return outcomeModel{status: command.StatusCancelled} })
	}

	if c.Proof == secretOf(c.Session) {
		s.advance(c.Low, c.Kept)
	}
	var words []string
	for i, w := range c.Writes {
		words = append(words, s.once(c.Seq+uint64(i), func() outcomeModel {
			for i, c := range w.Conditions {
				if holds, tooOld := m.holds(c, l.Index); !holds {
					return outcomeModel{index: l.Index, rejected: true, condition: uint32(i), tooOld: tooOld}
				}
			}
			m.write(w.Ops, l.Index, c.Seq+uint64(i))
			return outcomeModel{index: l.Index}
		}))
	}
	return strings.Join(words, " ")
}

func mayUse(c *command.Command) bool {
	secret := secretOf(c.Session)
	switch c.Proof {
	case secret:
		return true
	case secret.ForWrite(c.Session, c.Seq):
		return c.Kind == command.KindResolve || len(c.Writes) == 1
	}
	return false
}

func (s *sessionModel) advance(low uint64, kept []command.Span) {
	if low < s.low {
		return
	}
	s.low = low
	for seq := range low {
		if !slices.ContainsFunc(kept, func(k command.Span) bool { return k.First <= seq && seq < k.End() }) {
			s.forgotten[seq] = true
		}
	}
}

// once returns the outcome of a write, and applies it if it has not been seen.
func (s *sessionModel) once(seq uint64, apply func() outcomeModel) string {
	o, seen := s.outcomes[seq]
	switch {
	case s.forgotten[seq]:
		o = outcomeModel{status: command.StatusForgotten}
	case !seen:
		o = apply()
		s.outcomes[seq] = o
	}
	return fmt.Sprintf("%d:%s", seq, o)
}

func (m *stateModel) write(ops []command.Op, version, seq uint64) {
	for _, op := range ops {
		key := string(op.Key)
		if op.Kind == command.OpAppend {
			key += command.AppendSuffix(version, seq)
		}
		if version-m.asked > conflict.MaxIdleEntries {
			m.asked = 0
		}
		m.written[key] = version
		if op.Kind == command.OpDelete {
			delete(m.values, key)
			delete(m.versions, key)
			continue
		}
		m.values[key] = string(op.Value)
		m.versions[key] = version
	}
}

func (m *stateModel) holds(c command.Condition, index uint64) (holds, tooOld bool) {
	value, present := m.values[string(c.Key)]
	switch c.Kind {
	case command.CondVersion:
		return m.versions[string(c.Key)] == c.Version, false
	case command.CondPresent:
		return present, false
	case command.CondValue:
		return present && value == string(c.Value), false
	}
	if m.asked == 0 {
		m.horizon = index
	}
	m.asked = index
	if c.Version < m.horizon {
		return false, true
	}
	for key, version := range m.written {
		if version > c.Version && key >= string(c.Key) && key < string(c.Limit) {
			return false, false
		}
	}
	return true, false
}

func (m *stateModel) contents() []string {
	pairs := []string{}
	for _, key := range slices.Sorted(maps.Keys(m.values)) {
		pairs = append(pairs, fmt.Sprintf("%s=%s@%d", key, m.values[key], m.versions[key]))
	}
	return pairs
}

// drawLog draws a log in which sessions, sequence numbers, keys and conditions often collide. It
// uses the model to draw conditions of which many hold.
func drawLog(t *rapid.T) (logs []Entry, results []string, m *stateModel) {
	m = newStateModel()
	var sessions []uint64
	index, term := uint64(0), uint64(1)
	key := rapid.SampledFrom([]string{first, "a", "b", "ba", "c"})
	for range rapid.IntRange(1, 40).Draw(t, "entries") {
		index += rapid.Uint64Range(1, 2).Draw(t, "step") // gaps stand for no-op entries, which are not applied
		if rapid.IntRange(0, 9).Draw(t, "silence") == 0 {
			index += rapid.Uint64Range(SessionLife/2, SessionLife).Draw(t, "of so many")
		}
		var l Entry
		switch what := rapid.IntRange(0, 12).Draw(t, "what"); what {
		case 0:
			l = registerEntry(index)
			sessions = append(sessions, index)
		case 1:
			l = entry(index, command.EncodeInit(bytes.Repeat([]byte{byte(index)}, 16)))
		case 2:
			l = membershipEntry(index, fmt.Sprintf("node-%d*", index))
		case 3:
			l = entry(index, command.EncodeAdmit("node", bytes.Repeat([]byte{byte(index)}, 16)))
		default:
			session := rapid.SampledFrom(append([]uint64{999}, sessions...)).Draw(t, "session")
			seq := rapid.Uint64Range(1, 12).Draw(t, "seq")
			switch what {
			case 4:
				l = resolveEntry(index, session, seq)
			case 5:
				l = endEntry(index, session)
			default:
				low := rapid.Uint64Range(0, 10).Draw(t, "low")
				l = keepingEntry(index, session, seq, low, drawSpans(t, low), drawWrites(t, m, index, seq, key)...)
			}
			if rapid.IntRange(0, 3).Draw(t, "without the secret") == 0 {
				number := rapid.Uint64Range(seq, seq+1).Draw(t, "with the token of")
				l = l.proving(session, secretOf(session).ForWrite(session, number))
			}
		}
		if rapid.IntRange(0, 5).Draw(t, "election") == 0 {
			term++
		}
		l.Term = term
		if l.Kind == Command && rapid.Bool().Draw(t, "stamped") {
			l = stamped(l, rapid.Int64Range(0, 1000*microsPerSecond).Draw(t, "time"))
		}
		logs = append(logs, l)
		results = append(results, m.apply(t, l))
	}
	return logs, results, m
}

// drawSpans draws the spans that a sender asks to keep below low.
func drawSpans(t *rapid.T, low uint64) (spans []command.Span) {
	for from := uint64(0); from < low && rapid.Bool().Draw(t, "keep"); {
		first := rapid.Uint64Range(from, low-1).Draw(t, "first")
		s := command.Span{First: first, Count: rapid.Uint64Range(1, low-first).Draw(t, "count")}
		spans = append(spans, s)
		from = s.End()
	}
	return spans
}

func drawWrites(t *rapid.T, m *stateModel, index, seq uint64, key *rapid.Generator[string]) []command.Write {
	// Each write sees the earlier writes of its entry.
	ahead := *m
	ahead.values, ahead.versions, ahead.written = maps.Clone(m.values), maps.Clone(m.versions), maps.Clone(m.written)
	writes := make([]command.Write, rapid.IntRange(0, 4).Draw(t, "writes"))
	for i := range writes {
		w := &writes[i]
		for range rapid.IntRange(0, 2).Draw(t, "conditions") {
			c := command.Condition{Kind: command.ConditionKind(rapid.IntRange(1, 4).Draw(t, "kind")), Key: []byte(key.Draw(t, "key"))}
			right := rapid.IntRange(0, 4).Draw(t, "right") > 0
			switch c.Kind {
			case command.CondVersion:
				c.Version = ahead.versions[string(c.Key)]
				if !right {
					c.Version = rapid.Uint64Range(0, index).Draw(t, "version")
				}
			case command.CondValue:
				c.Value = []byte(ahead.values[string(c.Key)])
				if !right {
					c.Value = []byte(m.values[string(c.Key)])
				}
			case command.CondRange:
				c.Limit = []byte(rapid.OneOf(key, rapid.Just(end)).Draw(t, "limit"))
				c.Version = index - rapid.Uint64Range(0, min(index, 6)).Draw(t, "age")
			}
			w.Conditions = append(w.Conditions, c)
		}
		for range rapid.IntRange(0, 3).Draw(t, "ops") {
			op := putOp(key.Draw(t, "key"), rapid.StringN(0, 2, -1).Draw(t, "value"))
			if op.Kind = command.OpKind(rapid.IntRange(0, 2).Draw(t, "op")); op.Kind == command.OpDelete {
				op.Value = nil
			}
			w.Ops = append(w.Ops, op)
		}
		violated := func(c command.Condition) bool { holds, _ := ahead.holds(c, index); return !holds }
		if !slices.ContainsFunc(w.Conditions, violated) {
			ahead.write(w.Ops, index, seq+uint64(i))
		}
	}
	return writes
}

// install exports a store and imports it into a new store, as a snapshot transfer does.
func install(t tester, store *storage.Store) *storage.Store {
	t.Helper()
	applied, err := store.Applied()
	require.NoError(t, err)
	members, err := store.Configuration()
	require.NoError(t, err)
	v, err := store.Snapshot()
	require.NoError(t, err)
	defer v.Release()
	var stream bytes.Buffer
	require.NoError(t, v.Export(&stream, 1<<10))
	other, err := storage.Import(context.Background(), storage.NewMemoryRoot(), "", nil, &stream,
		storage.Marker{Position: applied, Applied: applied.Index, Configuration: members})
	require.NoError(t, err)
	t.Cleanup(func() { _ = other.Close() })
	return other
}
