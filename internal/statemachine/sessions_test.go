package statemachine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A session that is idle for more than SessionLife entries expires, whether or not another session
// is opened, and however the log is batched.
func TestIdleSessionExpires(t *testing.T) {
	put := func(index, session, seq uint64) Entry {
		return writeEntry(index, session, seq, 0, ops(putOp("k", fmt.Sprint(index))))
	}
	const alive, late = 1, 2
	end := uint64(late) + SessionLife // the last index at which the second session is alive
	for name, test := range map[string]struct {
		logs []Entry
		want []string
		left []uint64
	}{
		"at the last entry": {
			[]Entry{put(end, late, 1), put(end+1, late, 1)},
			[]string{fmt.Sprintf("1:@%d", end), fmt.Sprintf("1:@%d", end)}, []uint64{alive, late},
		},
		"one entry later": {
			[]Entry{put(10, alive, 1), put(end+1, late, 1), put(end+2, alive, 1), put(end+3, late, 1)},
			[]string{"1:@10", "no session", "1:@10", "no session"}, []uint64{alive},
		},
		"to a question": {
			[]Entry{resolveEntry(end+1, late, 1), resolveEntry(end+2, late, 1)},
			[]string{"no session", "no session"}, []uint64{alive},
		},
		"when another registers": {
			[]Entry{put(10, alive, 1), registerEntry(end + 1), put(end+2, late, 1)},
			[]string{"1:@10", "", "no session"}, []uint64{alive, end + 1},
		},
		"all of them": {
			[]Entry{registerEntry(3 * end)},
			[]string{""}, []uint64{3 * end},
		},
	} {
		logs := append([]Entry{registerEntry(alive), registerEntry(late)}, test.logs...)
		for _, size := range []int{1, len(logs)} {
			m := freshMachine(t)
			var got []string
			for batch := range slices.Chunk(logs, size) {
				got = append(got, summaries(m.results(t, batch...))...)
			}

			if !slices.Equal(got[2:], test.want) {
				t.Errorf("%s, batches of %d: %q, want %q", name, size, got[2:], test.want)
			}

			var left []uint64
			require.NoError(t, m.Store().Sessions(func(id uint64, _ []byte) error { left = append(left, id); return nil }))
			if !slices.Equal(left, test.left) || m.sessions.Len() != len(left) {
				t.Errorf("%s, batches of %d: sessions %v are stored, %d held; want %v", name, size, left, m.sessions.Len(), test.left)
			}
		}
	}
}

// The sender of a command must prove that it may use the session. Otherwise nothing changes, and
// the result is the same as for an unknown session.
func TestSessionNeedsProof(t *testing.T) {
	const session, next = 1, 3
	token := secretOf(session).ForWrite(session, next)
	put := func(seq, low uint64, values ...string) Entry {
		var writes []command.Write
		for _, v := range values {
			writes = append(writes, ops(putOp("k", v)))
		}
		return writeEntry(5, session, seq, low, writes...)
	}
	for _, test := range []struct {
		name  string
		entry Entry
		proof command.Proof
		want  string
		k     string // the key's value afterwards
		after string // the result when the owner then sends write number next
	}{
		{"the owner's write", put(next, 1, "other"), secretOf(session), "3:@5", "other@5", "3:@5"},
		{"the owner's resolve", resolveEntry(5, session, next), secretOf(session), "3:cancelled", "mine@3", "3:cancelled"},
		{"the owner's end", endEntry(5, session), secretOf(session), "", "mine@3", "no session"},

		{"a foreign write", put(next, 1, "other"), secretOf(2), "no session", "mine@3", "3:@6"},
		{"a foreign resolve", resolveEntry(5, session, next), secretOf(2), "no session", "mine@3", "3:@6"},
		{"a foreign end", endEntry(5, session), secretOf(2), "no session", "mine@3", "3:@6"},
		{"a foreign low mark", put(next, 99), secretOf(2), "no session", "mine@3", "3:@6"},

		{"a write with its token", put(next, 1, "other"), token, "3:@5", "other@5", "3:@5"},
		{"a resolve with its token", resolveEntry(5, session, next), token, "3:cancelled", "mine@3", "3:cancelled"},
		{"a write with its token, and a low mark", put(next, 99, "other"), token, "3:@5", "other@5", "3:@5"},
		{"a write with the token of another", put(next+1, 1, "other"), token, "no session", "mine@3", "3:@6"},
		{"a resolve with the token of another", resolveEntry(5, session, next+1), token, "no session", "mine@3", "3:@6"},
		{"two writes with the token of the first", put(next, 1, "one", "two"), token, "no session", "mine@3", "3:@6"},
		{"no write, with a token", put(next, 99), token, "no session", "mine@3", "3:@6"},
		{"an end with a token", endEntry(5, session), token, "no session", "mine@3", "3:@6"},
		{"an end with the token of write 0", endEntry(5, session), secretOf(session).ForWrite(session, 0), "no session", "mine@3", "3:@6"},
	} {
		m := freshMachine(t)
		m.results(t, registerEntry(session), registerEntry(2), writeEntry(3, session, 1, 1, ops(putOp("k", "mine")), ops()))
		before := m.sessions.Get(session).Encode()
		if got := summary(m.results(t, test.entry.proving(session, test.proof))[0]); got != test.want {
			t.Errorf("%s: %q, want %q", test.name, got, test.want)
		}
		if got := contents(t, m.Store()); !slices.Equal(got, []string{"k=" + test.k}) {
			t.Errorf("%s: the state is %q, want %s", test.name, got, test.k)
		}
		if s := m.sessions.Get(session); test.want == "no session" && (s == nil || !bytes.Equal(s.Encode(), before)) {
			t.Errorf("%s: the session has changed", test.name)
		}
		m = newMachine(t, install(t, m.Store())) // the secret is part of the state
		if got := summary(m.results(t, writeEntry(6, session, next, 1, ops(putOp("k", "mine"))))[0]); got != test.after {
			t.Errorf("%s: then the owner's write gives %q, want %q", test.name, got, test.after)
		}
	}
}

func TestHasSession(t *testing.T) {
	m := freshMachine(t)
	m.results(t, registerEntry(1), registerEntry(2), registerEntry(3), endEntry(4, 3))
	for _, step := range []struct {
		name  string
		entry Entry
		want  []uint64 // which of the sessions 1 to 4 exist
	}{
		{"ended", resolveEntry(5, 2, 1), []uint64{1, 2}},
		{"at the last entry of its life", resolveEntry(1+SessionLife, 2, 1), []uint64{1, 2}},
		{"expired, and still stored", resolveEntry(2+SessionLife, 2, 1), []uint64{2}},
	} {
		m.results(t, step.entry)
		var got []uint64
		for id := range uint64(4) {
			if m.HasSession(id + 1) {
				got = append(got, id+1)
			}
		}
		if !slices.Equal(got, step.want) {
			t.Errorf("%s: sessions %v, want %v", step.name, got, step.want)
		}
	}
	if !m.HasSession(m.Applied() + 1) {
		t.Error("a session that is about to be applied is reported as gone")
	}
}

// An append never overwrites a key, even if another write has already put the key with its suffix.
func TestAppendNeverOverwrites(t *testing.T) {
	appendOp := command.Op{Kind: command.OpAppend, Key: []byte("e/"), Value: []byte("v")}
	key := func(index, seq uint64) string { return "e/" + command.AppendSuffix(index, seq) }
	m := freshMachine(t)
	got := m.results(t, registerEntry(1),
		writeEntry(2, 1, 1, 0, ops(appendOp), ops(appendOp)),
		writeEntry(3, 1, 3, 0, ops(putOp(key(5, 6), "planted"))),
		writeEntry(4, 1, 4, 0, ops(appendOp)),
		writeEntry(5, 1, 5, 0, ops(appendOp), ops(appendOp), ops(putOp(key(5, 8), "planted")), ops(appendOp)),
	)
	want := []string{"", "1:@2 2:@2", "3:@3", "4:@4", "5:@5 6:rejected@5/0 7:@5 8:rejected@5/0"}
	if got := summaries(got); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	wantKeys := []string{
		key(2, 1) + "=v@2", key(2, 2) + "=v@2", key(4, 4) + "=v@4", key(5, 5) + "=v@5", key(5, 6) + "=planted@3", key(5, 8) + "=planted@5",
	}
	if got := contents(t, m.Store()); !slices.Equal(got, wantKeys) {
		t.Errorf("the state is %q, want %q", got, wantKeys)
	}
}

// Appended keys sort in log order.
func TestAppendSuffixesAreOrdered(t *testing.T) {
	last := ""
	for _, index := range []uint64{0, 1, 2, 31, 32, 33, 255, 256, 1 << 20, 1<<32 - 1, 1 << 32, 1<<64 - 1} {
		for _, seq := range []uint64{0, 1, 31, 32, 1<<32 - 1} {
			suffix := command.AppendSuffix(index, seq)
			if suffix <= last || len(suffix) != command.SuffixLen {
				t.Errorf("the suffix of %d, %d is %q, want %d bytes that sort after %q",
					index, seq, suffix, command.SuffixLen, last)
			}
			last = suffix
		}
	}
}

// The entry that applies a write returns its outcome, even if the session is too full to retain it.
func TestResolveReturnsAppliedWrite(t *testing.T) {
	t.Parallel()
	m := freshMachine(t)
	m.results(t, registerEntry(1))

	s := m.sessions.Get(1)
	for i := range uint64(command.MaxRemembered / command.MaxWrites) { // fill the session to MaxRemembered
		o := command.Outcome{First: 10 + i*(command.MaxWrites+1), Count: command.MaxWrites, Index: 1}
		for seq := o.First; seq < o.End(); seq++ {
			o.Rejected = append(o.Rejected, command.Rejection{Write: seq})
		}
		s.Record(o)
	}

	const behind = 10 + command.MaxWrites // an unused sequence number
	got := summaries(m.results(t,
		writeEntry(2, 1, 5, 0, ops(putOp("k", "5")), ops(putOp("k", "6"))),
		writeEntry(3, 1, 5, 0, ops(putOp("k", "again"))),
		resolveEntry(4, 1, 4), resolveEntry(5, 1, behind), resolveEntry(6, 1, 10),
	))

	want := []string{"5:@2 6:@2", "5:forgotten", "4:forgotten", fmt.Sprintf("%d:cancelled", behind), "10:forgotten"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := contents(t, m.Store()); !slices.Equal(got, []string{"k=6@2"}) {
		t.Errorf("the state is %q, want k=6@2", got)
	}
}

// Thousands of writes of a session can be resolved in any order, and again with the same results.
// The session stays small.
func TestResolvingManyWrites(t *testing.T) {
	const n = 2000
	m := freshMachine(t)
	m.results(t, registerEntry(1), keepingEntry(2, 1, n+1, n+1, []command.Span{{First: 1, Count: n}}, ops(putOp("k", "v"))))
	index := uint64(2)
	for range 2 {
		for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(n) {
			index++
			seq := uint64(i) + 1
			if got, want := summary(m.results(t, resolveEntry(index, 1, seq))[0]), fmt.Sprintf("%d:cancelled", seq); got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
		}
	}
	if got := len(m.sessions.Get(1).Encode()); got > 100 {
		t.Errorf("the session takes %d bytes, want at most 100", got)
	}
}

// BenchmarkSessions measures the overhead of sessions, by applying the same grouped writes with and
// without them. log-B/write and state-B/write are the bytes per write that go to the log and to the
// store's journal.
func BenchmarkSessions(b *testing.B) {
	const maxInFlight = 4                       // entries that a node has in flight
	for _, writers := range []int{1, 64, 256} { // callers that write at the same time
		group := max(1, writers/maxInFlight)
		for _, sessions := range []bool{true, false} {
			name := fmt.Sprintf("writers=%d/sessions=%v", writers, sessions)
			b.Run(name, func(b *testing.B) { benchSessions(b, group, min(maxInFlight, writers), sessions) })
		}
	}
}

// benchSessions applies batches of entries. Each entry contains group writes.
func benchSessions(b *testing.B, group, entries int, sessions bool) {
	store, err := storage.OpenMemory(nil)
	require.NoError(b, err)
	defer store.Close()
	m, err := New(store, Config{OnFailure: func(err error) { b.Error(err) }})
	require.NoError(b, err)
	_, err = m.Apply([]Entry{registerEntry(1)})
	require.NoError(b, err)

	var logBytes, stateBytes int
	rnd := rand.New(rand.NewPCG(1, 1))
	value := make([]byte, 256)
	index := uint64(1)
	b.ResetTimer()
	for done := 0; done < b.N; {
		batch := m.newBatch()
		for i := range entries {
			index++

			var encoded [][]byte
			for range group {
				w := command.Write{Ops: []command.Op{{Key: fmt.Appendf(nil, "key-%06d", rnd.IntN(100_000)), Value: value}}}
				encoded = append(encoded, command.EncodeWrite(w))
			}
			first := (index-2)*uint64(group) + 1
			low := max(1, int64(first)-int64(i*group)) // the first write that is still in flight
			cmd := command.EncodeWrites(1, secretOf(1), first, uint64(low), nil, encoded)
			if !sessions {
				cmd = command.EncodeWrites(0, command.Proof{}, 0, 0, nil, encoded) // the shortest possible header
			}

			e := stamped(entry(index, cmd), int64(index)*100)
			logBytes += len(e.Data) + len(e.Stamp)
			require.NoError(b, benchEntry(batch, e, sessions))
			done += group
		}

		require.NoError(b, batch.flush())
		stateBytes += batch.changes.Size()
	}

	b.ReportMetric(float64(logBytes)/float64(b.N), "log-B/write")
	b.ReportMetric(float64(stateBytes)/float64(b.N), "state-B/write")
}

// benchEntry applies an entry. If sessions is false, it skips all session bookkeeping.
func benchEntry(b *batch, e Entry, sessions bool) error {
	if sessions {
		_, err := b.applyEntry(e)
		return err
	}
	b.last = storage.Position{Index: e.Index, Term: e.Term}
	c, err := command.Decode(e.Data)
	if err != nil {
		return err
	}
	for _, w := range c.Writes {
		if _, err := b.applyWrite(w, 0, e.Index); err != nil {
			return err
		}
	}
	return nil
}
