package statemachine

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Machines that apply the same log get the same results, the same state and the same history hash,
// however the log is split into batches. Some machines restart, and replay part of the log. Some
// continue from a transferred snapshot, either as a new machine or through Replace. One machine has
// a version cache that holds only two keys.
func TestSameLogGivesSameState(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		logs, want, model := drawLog(t)
		run := func(
			name string,
			batch *rapid.Generator[int],
			restart func(tester, *storage.Store) *storage.Store,
			changes ...func(*machine, *storage.Store) *machine,
		) *machine {
			empty, err := storage.OpenMemory(nil)
			require.NoError(t, err)
			t.Cleanup(func() { _ = empty.Close() })
			store := empty
			open := func(_ *machine, store *storage.Store) *machine { return newMachine(t, store) }
			for _, change := range changes {
				open = change
			}
			m := open(nil, store)

			for from := 0; from < len(logs); {
				to := min(from+batch.Draw(t, "batch"), len(logs))
				replayed := 0
				if restart != nil && rapid.IntRange(0, 2).Draw(t, "restart") == 0 {
					store = restart(t, store)
					m = open(m, store)
					replayed = rapid.IntRange(0, from).Draw(t, "replayed")
				}

				got := m.results(t, logs[from-replayed:to]...)
				for _, r := range got[:replayed] {
					if !reflect.DeepEqual(r, command.Result{}) {
						t.Fatalf("%s: an entry that was replayed gave %+v, want an empty result", name, r)
					}
				}
				if told := summaries(got[replayed:]); !slices.Equal(told, want[from:to]) {
					t.Fatalf("%s: entries %d to %d gave\n%q, want\n%q", name, from, to, told, want[from:to])
				}
				from = to
			}

			if got := contents(t, store); !slices.Equal(got, model.contents()) {
				t.Fatalf("%s: the state is\n%q, want\n%q", name, got, model.contents())
			}
			last := logs[len(logs)-1]
			applied, err := store.Applied()
			require.NoError(t, err)
			if applied != (storage.Position{Index: last.Index, Term: last.Term}) || m.Applied() != last.Index {
				t.Fatalf("%s: applied %v, waited for %d; the last entry is %d", name, applied, m.Applied(), last.Index)
			}
			return m
		}

		same := func(_ tester, store *storage.Store) *storage.Store { return store }
		replace := func(m *machine, store *storage.Store) *machine {
			if m == nil {
				return newMachine(t, store)
			}
			require.NoError(t, m.Replace(store))
			return m
		}
		forgetful := func(_ *machine, store *storage.Store) *machine {
			m := newMachine(t, store)
			m.versions = newVersionCache(versionCost + 3)
			return m
		}

		one := run("one by one", rapid.Just(1), nil)
		others := map[string]*machine{
			"all at once":       run("all at once", rapid.Just(len(logs)), nil),
			"with restarts":     run("with restarts", rapid.IntRange(1, 10), same),
			"with installs":     run("with installs", rapid.IntRange(1, 10), install),
			"with transfers":    run("with transfers", rapid.IntRange(1, 10), install, replace),
			"with a full cache": run("with a full cache", rapid.IntRange(1, 10), same, forgetful),
		}

		want1, err := one.Store().Configuration()
		require.NoError(t, err)
		for name, m := range others {
			if m.checksum(t) != one.checksum(t) {
				t.Fatalf("%s: another checksum than one by one", name)
			}
			if got, want := m.Latest(), one.Latest(); got != want || want.Sum == 0 {
				t.Fatalf("%s: the history ends at %+v, one by one at %+v", name, got, want)
			}
			if got, want := m.Time(), one.Time(); got != want {
				t.Fatalf("%s: the time is %d, one by one %d", name, got, want)
			}
			c, err := m.Store().Configuration()
			require.NoError(t, err)
			if !reflect.DeepEqual(c, want1) {
				t.Fatalf("%s: configuration %+v, one by one %+v", name, c, want1)
			}
		}
	})
}

func TestCommandIsAppliedOnce(t *testing.T) {
	m := freshMachine(t)
	m.results(t, registerEntry(1))

	put := func(index, seq, low uint64, value string) Entry {
		return writeEntry(index, 1, seq, low, ops(putOp("k", value)))
	}
	kept := []command.Span{{First: 5, Count: 1}}
	unless := func(index uint64, version uint64) Entry {
		return writeEntry(index, 1, 7, 4, command.Write{
			Conditions: []command.Condition{versionIs("k", version)},
			Ops:        []command.Op{putOp("k", "k")},
		})
	}

	for _, test := range []struct {
		name string
		log  Entry
		want string
		then string // the store's content afterwards
	}{
		{"the first", put(2, 1, 0, "a"), "1:@2", "k=a@2"},
		{"the first again", put(3, 1, 0, "a"), "1:@2", "k=a@2"},
		{"one out of order", put(4, 5, 1, "b"), "5:@4", "k=b@4"},
		{"one before that, which came late", put(5, 3, 1, "c"), "3:@5", "k=c@5"},
		{"the same number with other writes", put(6, 5, 1, "d"), "5:@4", "k=c@5"},
		{"one that raises the low mark", put(7, 6, 4, "e"), "6:@7", "k=e@7"},
		{"one below the low mark, applied before", put(8, 3, 4, "f"), "3:forgotten", "k=e@7"},
		{"one below the low mark, never seen", put(9, 2, 0, "g"), "2:forgotten", "k=e@7"},
		{"one at the low mark, never seen", put(10, 4, 4, "h"), "4:@10", "k=h@10"},
		{"one of a session that does not exist", writeEntry(11, 2, 1, 0, ops(putOp("k", "i"))), "no session", "k=h@10"},
		{"one of session 0", writeEntry(12, 0, 1, 0, ops(putOp("k", "j"))), "no session", "k=h@10"},
		{"one that is rejected", unless(13, 1), "7:rejected@13/0", "k=h@10"},
		{"one that is rejected, again when it would hold", unless(14, 10), "7:rejected@13/0", "k=h@10"},
		{
			"several, of which two have been seen",
			writeEntry(15, 1, 6, 4, ops(putOp("k", "6")), ops(putOp("k", "7")), ops(putOp("k", "8")), ops(putOp("k", "9"))),
			"6:@7 7:rejected@13/0 8:@15 9:@15", "k=9@15",
		},
		{"a resolve of one that was applied", resolveEntry(16, 1, 8), "8:@15", "k=9@15"},
		{"a resolve of one that was rejected", resolveEntry(17, 1, 7), "7:rejected@13/0", "k=9@15"},
		{"a resolve of one that has not come", resolveEntry(18, 1, 11), "11:cancelled", "k=9@15"},
		{"the resolve again", resolveEntry(19, 1, 11), "11:cancelled", "k=9@15"},
		{
			"that one, which came after the resolve, among others",
			writeEntry(20, 1, 10, 4, ops(putOp("k", "10")), ops(putOp("k", "11"))),
			"10:@20 11:cancelled", "k=10@20",
		},
		{"a resolve of one that is forgotten", resolveEntry(21, 1, 3), "3:forgotten", "k=10@20"},
		{"a resolve of one of a session that does not exist", resolveEntry(22, 2, 1), "no session", "k=10@20"},
		{
			"one that raises the low mark, and keeps an outcome",
			keepingEntry(23, 1, 13, 12, kept, ops(putOp("k", "13"))),
			"13:@23", "k=13@23",
		},
		{"a resolve of the outcome that is kept", resolveEntry(24, 1, 5), "5:@4", "k=13@23"},
		{"a resolve of one that is not", resolveEntry(25, 1, 6), "6:forgotten", "k=13@23"},
		{
			"one that wants to keep what is forgotten",
			keepingEntry(26, 1, 6, 13, []command.Span{{First: 5, Count: 3}}, ops(putOp("k", "6"))),
			"6:forgotten", "k=13@23",
		},
		{"one that came late and keeps less", keepingEntry(27, 1, 14, 12, nil, ops(putOp("k", "14"))), "14:@27", "k=14@27"},
		{"one that was kept, and is no more", put(28, 5, 13, "5"), "5:forgotten", "k=14@27"},
	} {
		got := summary(m.results(t, test.log)[0])
		if got != test.want {
			t.Errorf("%s: got %s, want %s", test.name, got, test.want)
		}
		if got := contents(t, m.Store()); !slices.Equal(got, []string{test.then}) {
			t.Errorf("%s: then the state is %q, want %q", test.name, got, test.then)
		}
		if m.Applied() != test.log.Index {
			t.Errorf("%s: applied %d, want %d", test.name, m.Applied(), test.log.Index)
		}

		// Restart, to check that the outcome was persisted.
		m = newMachine(t, m.Store())
	}
}

// A command that occurs twice in one batch is also applied only once.
func TestCommandIsAppliedOnceInOneBatch(t *testing.T) {
	m := freshMachine(t)
	got := m.results(t, registerEntry(1),
		writeEntry(2, 1, 1, 0, ops(putOp("k", "a"))),
		writeEntry(3, 1, 1, 0, ops(putOp("k", "a"))))
	if got, want := summaries(got), []string{"", "1:@2", "1:@2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := contents(t, m.Store()); !slices.Equal(got, []string{"k=a@2"}) {
		t.Errorf("the state is %q, want k=a@2", got)
	}
}

// At MaxSessions, a new session evicts the least recently used session, if that session has been
// idle for more than minSessionIdle entries. Otherwise the new session is rejected. Batching makes
// no difference.
func TestLongestIdleSessionIsReplaced(t *testing.T) {
	testmode.OnlyDeep(t)
	const first, second, third, long = 1, 2, 3, minSessionIdle
	last := uint64(MaxSessions)
	var logs []Entry
	for i := uint64(1); i <= last; i++ {
		logs = append(logs, registerEntry(i))
	}
	logs = append(logs,
		writeEntry(last+1, first, 1, 0, ops(putOp("first", "a"))), // makes the second session the oldest
		registerEntry(last+2),
		registerEntry(second+long),
		registerEntry(second+long+1),
		writeEntry(long+4, second, 1, 0, ops(putOp("second", "b"))),
		writeEntry(long+5, first, 1, 0, ops(putOp("first", "b"))), // a retry counts as use
		registerEntry(long+6),                                     // evicts the third session
		writeEntry(long+7, third, 1, 0, ops(putOp("third", "c"))),
		writeEntry(long+8, second+long+1, 1, 0, ops(putOp("new", "d"))),
		writeEntry(long+9, first, 1, 0, ops(putOp("first", "e"))),
	)

	again := fmt.Sprintf("1:@%d", last+1)
	want := []string{again, "no room", "no room", "", "no session", again, "", "no session", fmt.Sprintf("1:@%d", long+8), again}

	var sum [sha256.Size]byte
	for i, size := range []int{len(logs), 1, MaxSessions / 7, MaxSessions} {
		m := freshMachine(t)
		var got []command.Result
		for batch := range slices.Chunk(logs, size) {
			got = append(got, m.results(t, batch...)...)
			if size == MaxSessions/7 { // restarted after each batch
				m = newMachine(t, m.Store())
			}
		}

		if got := summaries(got[last:]); !slices.Equal(got, want) {
			t.Errorf("batches of %d: got %q, want %q", size, got, want)
		}
		if m.sessions.Len() != MaxSessions {
			t.Errorf("batches of %d: %d sessions, want %d", size, m.sessions.Len(), MaxSessions)
		}
		stored := 0
		require.NoError(t, m.Store().Sessions(func(uint64, []byte) error { stored++; return nil }))
		if stored != MaxSessions {
			t.Errorf("batches of %d: %d sessions are stored, want %d", size, stored, MaxSessions)
		}
		if i == 0 {
			sum = m.checksum(t)
		} else if m.checksum(t) != sum {
			t.Errorf("batches of %d: another checksum", size)
		}
	}
}

// A condition sees all earlier entries, whether or not they are in the same batch, and the earlier
// writes of its own entry.
func TestConditionsSeeEarlierWrites(t *testing.T) {
	// Entry 2 writes the keys a, b and c. It also makes the first range query, which starts the
	// record of recent writes.
	ask := command.Write{Conditions: []command.Condition{unchanged(first, end, 0)}}
	for _, test := range []struct {
		name    string
		earlier []command.Op
		cond    command.Condition
		holds   bool
		// The earlier ops are applied at version 5.
	}{
		{"nothing before, version", nil, versionIs("a", 2), true},
		{"nothing before, another version", nil, versionIs("a", 1), false},
		{"nothing before, absent", nil, versionIs("x", 0), true},
		{"nothing before, not absent", nil, versionIs("a", 0), false},
		{"nothing before, range", nil, unchanged(first, end, 2), true},
		{"nothing before, range since a version that is too old", nil, unchanged("x", end, 1), false},
		{"nothing before, range with an empty limit", nil, unchanged(first, "", 2), true},
		{"a put, its version", []command.Op{putOp("a", "")}, versionIs("a", 5), true},
		{"a put, the version before", []command.Op{putOp("a", "")}, versionIs("a", 2), false},
		{"a put of another key", []command.Op{putOp("b", "")}, versionIs("a", 2), true},
		{"a put of a new key", []command.Op{putOp("x", "")}, versionIs("x", 5), true},
		{"a deletion", []command.Op{deleteOp("a")}, versionIs("a", 0), true},
		{"a deletion, the version before", []command.Op{deleteOp("a")}, versionIs("a", 2), false},
		{"a deletion and a put", []command.Op{deleteOp("a"), putOp("a", "")}, versionIs("a", 5), true},
		{"a put and a deletion", []command.Op{putOp("x", ""), deleteOp("x")}, versionIs("x", 0), true},
		{"a put into a range", []command.Op{putOp("bb", "")}, unchanged(first, end, 2), false},
		{"a put into a range, since then", []command.Op{putOp("bb", "")}, unchanged(first, end, 5), true},
		{"a put at a range's start", []command.Op{putOp("a", "")}, unchanged("a", "c", 2), false},
		{"a put at a range's limit", []command.Op{putOp("c", "")}, unchanged("a", "c", 2), true},
		{"a put before a range", []command.Op{putOp("a", "")}, unchanged("a\x00", end, 2), true},
		{"a put of the first key into a range", []command.Op{putOp(first, "")}, unchanged(first, "a", 2), false},
		{"a deletion from a range", []command.Op{deleteOp("b")}, unchanged(first, end, 2), false},
		{"a deletion from a range, since then", []command.Op{deleteOp("b")}, unchanged(first, end, 5), true},
	} {
		guarded := command.Write{Conditions: []command.Condition{test.cond}, Ops: []command.Op{putOp("done", "")}}
		begin := []Entry{registerEntry(1), writeEntry(2, 1, 1, 0, ops(putOp("a", ""), putOp("b", ""), putOp("c", "")), ask)}
		for how, batches := range map[string][][]Entry{
			"in the same entry": {begin, {writeEntry(5, 1, 3, 0, ops(test.earlier...), guarded)}},
			"in the same batch": {begin, {writeEntry(5, 1, 3, 0, ops(test.earlier...)), writeEntry(6, 1, 3, 0, ops(), guarded)}},
			"in the same batch as all": {
				append(begin[:2:2], writeEntry(5, 1, 3, 0, ops(test.earlier...)), writeEntry(6, 1, 3, 0, ops(), guarded)),
			},
			"in an earlier batch": {
				begin,
				{writeEntry(5, 1, 3, 0, ops(test.earlier...))},
				{writeEntry(6, 1, 3, 0, ops(), guarded)},
			},
			"after a conditional write": {begin, {
				writeEntry(4, 1, 3, 0, command.Write{Conditions: []command.Condition{versionIs("x", 0)}}),
				writeEntry(5, 1, 4, 0, ops(test.earlier...)),
				writeEntry(6, 1, 5, 0, ops(), guarded),
			}},
			"after a write of two halves": {begin, {
				writeEntry(5, 1, 2, 0, ops(), command.Write{Conditions: []command.Condition{versionIs("x", 0)}, Ops: test.earlier}),
				writeEntry(6, 1, 4, 0, ops(), guarded),
			}},
		} {
			m := freshMachine(t)
			var last command.Result
			for _, batch := range batches {
				results := m.results(t, batch...)
				last = results[len(results)-1]
			}
			if got := summary(last); strings.Contains(got, "/0") == test.holds {
				t.Errorf("%s, %s: got %s, want the condition to hold: %t", test.name, how, got, test.holds)
			}
			if done, err := m.Store().Has([]byte("done"), nil); done != test.holds || err != nil {
				t.Errorf("%s, %s: applied: %v, %v; want %v", test.name, how, done, err, test.holds)
			}
		}
	}
}

// A range condition does not read the store, so it depends neither on the keys in the range nor on
// tombstones.
func TestRangeConditionReadsNoState(t *testing.T) {
	m := freshMachine(t)
	m.results(t, registerEntry(1),
		// This condition starts the record of recent writes.
		writeEntry(2, 1, 1, 0, command.Write{Conditions: []command.Condition{unchanged(first, end, 0)}}),
		writeEntry(3, 1, 2, 0, ops(putOp("job/1", ""))),
		writeEntry(4, 1, 3, 0, ops(deleteOp("job/1"))))
	require.NoError(t, m.Store().Close())
	b := m.newBatch()
	b.last.Index = 5
	for since, want := range map[uint64]bool{4: true, 3: false} {
		violated, err := b.checkConditions([]command.Condition{unchanged("job/", end, since)})
		if err != nil || (violated == nil) != want {
			t.Errorf("since %d: %+v, %v; want the condition to hold: %t", since, violated, err, want)
		}
	}
}

// A write is applied as a whole if all its conditions hold, otherwise not at all. The other writes
// of its entry do not depend on it.
func TestWriteIsAtomic(t *testing.T) {
	m := freshMachine(t)
	guarded := func(key string, conditions ...command.Condition) command.Write {
		return command.Write{Conditions: conditions, Ops: []command.Op{putOp(key+"1", ""), putOp(key+"2", ""), deleteOp("x")}}
	}
	got := m.results(t, registerEntry(1), writeEntry(2, 1, 1, 0,
		ops(putOp("x", "")),
		guarded("a", versionIs("x", 2), versionIs("y", 1)),
		guarded("b", versionIs("y", 1), versionIs("x", 2)),
		guarded("c", versionIs("x", 2), versionIs("y", 0)),
		guarded("d", versionIs("x", 2)),
		command.Write{},
	))[1]
	if got, want := summary(got), "1:@2 2:rejected@2/1 3:rejected@2/0 4:@2 5:rejected@2/0 6:@2"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got, want := contents(t, m.Store()), []string{"c1=@2", "c2=@2"}; !slices.Equal(got, want) {
		t.Errorf("the state is %q, want %q", got, want)
	}
}

// An Apply of more than MaxBatch bytes takes several writes to the store, and gives the same
// results.
func TestALargeBatchIsWrittenInParts(t *testing.T) {
	m := freshMachine(t)
	large := string(make([]byte, MaxBatch/2+1))
	before := m.Applied()
	got := m.results(t,
		registerEntry(1),
		writeEntry(2, 1, 1, 0, ops(putOp("a", large))),
		writeEntry(3, 1, 2, 0, ops(putOp("b", large))),
		writeEntry(4, 1, 3, 0, command.Write{
			Conditions: []command.Condition{versionIs("a", 2), versionIs("b", 3)},
			Ops:        []command.Op{deleteOp("a")},
		}),
		writeEntry(5, 1, 3, 0, ops(putOp("again", ""))),
	)
	if got, want := summaries(got), []string{"", "1:@2", "2:@3", "3:@4", "3:@4"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if before != 0 || m.Applied() != 5 {
		t.Errorf("the applied index went from %d to %d, want from 0 to 5", before, m.Applied())
	}
	if _, _, err := m.Store().Get([]byte("a"), nil); err != leveldb.ErrNotFound {
		t.Errorf("the deleted key: %v, want ErrNotFound", err)
	}
}

// The first cluster id in the log is permanent.
func TestOnlyFirstInitCounts(t *testing.T) {
	id := func(c string) []byte { return bytes.Repeat([]byte(c), 16) }
	m := freshMachine(t)
	m.results(t, entry(1, command.EncodeInit(id("a"))), entry(2, command.EncodeInit(id("b"))))
	m.results(t, entry(3, command.EncodeInit(id("c"))))
	m2 := newMachine(t, m.Store())
	m2.results(t, entry(1, command.EncodeInit(id("a"))), entry(4, command.EncodeInit(id("d"))))
	got, err := m.Store().ClusterID()
	require.NoError(t, err)
	if !bytes.Equal(got, id("a")) || !slices.Equal(m.clusters, []string{string(id("a"))}) || len(m2.clusters) > 0 {
		t.Errorf("the id is %q; told %q, and after a restart %q; want %q, told once and not after the restart",
			got, m.clusters, m2.clusters, id("a"))
	}
}

// A machine that cannot apply an entry applies nothing more.
func TestFailedApplyStopsStateMachine(t *testing.T) {
	cause := errors.New("bad disk")
	for _, test := range []struct {
		name    string
		prepare func(*machine)
		bad     Entry
		is      error
	}{
		{"garbage", nil, entry(4, []byte("garbage")), command.ErrMalformed},
		{"an empty entry", nil, entry(4, nil), command.ErrMalformed},
		{"a later version", nil, entry(4, []byte{command.Version + 1, 2}), command.ErrMalformed},
		{"an unknown kind", nil, entry(4, []byte{command.Version, 99}), command.ErrMalformed},
		{
			"an unknown condition", nil,
			entry(4, append(command.EncodeWrites(1, secretOf(1), 2, 1, nil, [][]byte{{0x91, 9, 0xc4, 0, 0, 0x90}}), []byte(nil)...)),
			command.ErrMalformed,
		},
		{
			"a stamp without a time", nil,
			Entry{Index: 4, Term: 1, Data: registerEntry(4).Data, Stamp: []byte("stamp")},
			command.ErrMalformed,
		},
		{"a state that takes no writes", func(m *machine) { _ = m.Store().Close() }, writeEntry(4, 1, 2, 1), leveldb.ErrClosed},
		{"a cluster id that cannot be kept", func(m *machine) { m.config.OnClusterID = func([]byte) error { return cause } },
			entry(4, command.EncodeInit(make([]byte, 16))), cause},
	} {
		t.Run(test.name, func(t *testing.T) {
			m := freshMachine(t)
			m.results(t, registerEntry(1), writeEntry(2, 1, 1, 0, ops(putOp("k", "v"))))
			if test.prepare != nil {
				test.prepare(m)
			}

			good := writeEntry(3, 1, 2, 0, ops(putOp("k", "new")))
			for i, logs := range [][]Entry{{good, test.bad}, {test.bad}, {writeEntry(5, 1, 3, 0)}, {}} {
				if results, err := m.Apply(logs); results != nil || !errors.Is(err, test.is) {
					t.Errorf("batch %d: got %v, %v, want an error that is %v", i, results, err, test.is)
				}
			}

			if err := m.Failure(); !errors.Is(err, test.is) {
				t.Errorf("Failure: %v, want %v", err, test.is)
			}
			if len(m.failures) != 1 || !errors.Is(m.failures[0], test.is) {
				t.Errorf("told of %v, want one error that is %v", m.failures, test.is)
			}
			if m.Applied() != 2 {
				t.Errorf("applied %d, want 2", m.Applied())
			}
		})
	}
}

// After a failure, the store is at an entry boundary, from which a new machine can continue.
func TestStateAfterFailureIsUsable(t *testing.T) {
	m := freshMachine(t)
	logs := []Entry{registerEntry(1), writeEntry(2, 1, 1, 0, ops(putOp("k", "v")))}
	_, _ = m.Apply(append(logs[:2:2], entry(3, []byte("of a later version"))))
	if len(m.failures) != 1 {
		t.Fatalf("%d failures are reported, want 1", len(m.failures))
	}
	again := newMachine(t, m.Store()) // stands for a version that supports the entry
	got := again.results(t, append(logs[:2:2], writeEntry(3, 1, 2, 0, ops(putOp("l", "w"))))...)
	if got[2].Index != 3 || !slices.Equal(contents(t, again.Store()), []string{"k=v@2", "l=w@3"}) {
		t.Errorf("got %+v, state %q; want the last result at index 3, and k=v@2 and l=w@3",
			got, contents(t, again.Store()))
	}
}

func TestDamagedSessionIsCorruption(t *testing.T) {
	store, err := storage.OpenMemory(nil)
	require.NoError(t, err)
	defer store.Close()
	var b storage.Batch
	b.SetSession(1, []byte{0xc1})
	require.NoError(t, store.Write(&b))
	if _, err := New(store, Config{}); !errors.Is(err, command.ErrMalformed) {
		t.Errorf("got %v, want ErrMalformed", err)
	}
}

// A read is retried on the new store if the old store was replaced and closed.
func TestReadsDuringRestore(t *testing.T) {
	m := freshMachine(t)
	old := m.Store()
	next, err := storage.OpenMemory(nil)
	require.NoError(t, err)
	defer next.Close()

	tries := 0
	err = m.Read(func(s *storage.Store) error {
		if tries++; tries == 1 {
			require.NoError(t, m.Replace(next))
			require.NoError(t, old.Retire())
		}
		_, err := s.SizeOf([]util.Range{{}})
		return err
	})
	if err != nil || tries != 2 {
		t.Errorf("%v after %d tries, want success after 2, one on each store", err, tries)
	}

	require.NoError(t, next.Close())
	if err := m.Read(func(s *storage.Store) error { return s.CompactRange(util.Range{}) }); err != leveldb.ErrClosed {
		t.Errorf("of a closed state: %v, want ErrClosed", err)
	}
}

// A node can refuse the snapshot of another cluster, and then keeps its own state.
func TestReplaceChecksClusterID(t *testing.T) {
	m, other := freshMachine(t), freshMachine(t)
	other.results(t, entry(1, command.EncodeInit(make([]byte, 16))))
	refused := errors.New("another cluster")
	m.config.OnClusterID = func([]byte) error { return refused }
	if err := m.Replace(other.Store()); !errors.Is(err, refused) || m.Store() == other.Store() {
		t.Errorf("got %v, want a refusal and the old store", err)
	}
}
