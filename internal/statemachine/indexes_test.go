package statemachine

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
)

var byName = indexing.Index{Prefix: "u/", Name: "name"}

// indexedMachine applies writes in one session.
type indexedMachine struct {
	*machine
	t     *testing.T
	index uint64
}

// newIndexedMachine returns a machine at a level, with roles that have these permissions for "u/".
func newIndexedMachine(t *testing.T, level int) *indexedMachine {
	m := &indexedMachine{machine: freshMachine(t), t: t, index: 1}
	m.results(t, registerEntry(1))
	m.apply(command.EncodeLevel(command.SupportedLevels[level-1]))

	grant := func(role string, right access.Right, prefix string) access.Change {
		return access.Change{Op: access.Grant, Role: role, Right: right, Prefix: []byte(prefix)}
	}
	m.apply(command.EncodeAccess(access.EncodeChanges([]access.Change{
		grant("app", access.Read, "u/"), grant("app", access.Write, "u/"),
		grant("writer", access.Write, "u/"),
		grant("creator", access.Create, "u/"),
		grant("tenant", access.Read, "u/1"), grant("tenant", access.Write, "u/1"),
	})))
	return m
}

func (m *indexedMachine) apply(data []byte) {
	m.index++
	m.results(m.t, entry(m.index, data))
}

// write applies a write of a role, or of a member if that is "". It returns the kind of its outcome.
func (m *indexedMachine) write(role string, w command.Write) string {
	m.index++
	e := writeEntry(m.index, 1, m.index, m.index, w)
	if role != "" {
		e.Stamp = command.EncodeStamp(command.Stamp{Time: 1, Caller: string(access.Client(role))})
	}

	rejected := m.results(m.t, e)[0].Outcomes[0].Rejected
	if len(rejected) == 0 {
		return "applied"
	}
	if _, denied := rejected[0].MissingPermission(); denied {
		return "denied"
	}
	if _, refused := rejected[0].OpRefusedByIndex(); refused {
		return "refused"
	}
	if _, readOnly := rejected[0].ReadOnlyOp(); readOnly {
		return "read-only"
	}
	return "conflict"
}

func (m *indexedMachine) want(outcome, role string, w command.Write) {
	m.t.Helper()
	if got := m.write(role, w); got != outcome {
		m.t.Errorf("the write of role %q is %s, want %s", role, got, outcome)
	}
}

// wantRecords checks the entries and the unindexed rows, such as "e:ada:1 m:2".
func (m *indexedMachine) wantRecords(want string) {
	m.t.Helper()
	it := m.Store().NewIterator(indexing.Space.Range(nil), nil)
	defer it.Release()

	var records []string
	for it.Next() {
		if r, _ := indexing.Parse(it.Key()); strings.ContainsRune("emw", rune(r.Kind)) {
			records = append(records, fmt.Sprintf("%c:%s", r.Kind, strings.ReplaceAll(r.Rest, "\x00", ":")))
		}
	}
	if got := strings.Join(records, " "); got != want {
		m.t.Errorf("got the records %q, want %q", got, want)
	}
}

func define(x indexing.Index, state indexing.State) command.Op {
	definition := indexing.Definition{State: state, Unique: true, ID: 7}
	return command.Op{Key: x.InternalKey(indexing.KindDefinition, ""), Value: definition.Encode()}
}

func putRow(row, value string) command.Op {
	return command.Op{Key: byName.RowKey(row), Value: []byte(value)}
}

func declare(row string, d indexing.Declaration) command.Op {
	return command.Op{Key: byName.InternalKey(indexing.KindDeclaration, row), Value: d.Encode()}
}

func forPut(value string, keys ...string) indexing.Declaration {
	return indexing.Declaration{
		ID:    7,
		Basis: indexing.ForPut,
		Value: indexing.DigestOf([]byte(value)),
		List:  indexing.NewList(keys),
	}
}

func forStored(snapshot uint64, keys ...string) indexing.Declaration {
	return indexing.Declaration{ID: 7, Basis: indexing.ForStored, Snapshot: snapshot, List: indexing.NewList(keys)}
}

// Only a valid declaration for the written value gives entries. Anything else leaves the row unindexed.
func TestDeclarations(t *testing.T) {
	otherID := forPut("v", "new")
	otherID.ID++
	for _, test := range []struct {
		name        string
		declaration indexing.Declaration
		want        string
	}{
		{"valid", forPut("v", "a", "b"), "e:a:1 e:b:1"},
		{"no keys", forPut("v"), ""},
		{"a key that imitates the entry of row 2", forPut("v", "a\x002"), "e:a\x01\x012:1"},
		{"another value", forPut("w", "new"), "m:1"},
		{"another definition", otherID, "m:1"},
		{"the stored value", forStored(1<<40, "new"), "m:1"},
		{"unsorted keys", forPut("v", "b", "a"), "m:1"},
		{"a repeated key", forPut("v", "a", "a"), "m:1"},
		{"a long key", forPut("v", strings.Repeat("k", indexing.MaxKeySize+1)), "m:1"},
		{"malformed", indexing.Declaration{ID: 7}, "m:1"},
	} {
		t.Run(test.name, func(t *testing.T) {
			m := newIndexedMachine(t, command.LevelIndexes)
			m.want("applied", "", ops(define(byName, indexing.Ready)))
			m.want("applied", "", ops(putRow("1", "old"), declare("1", forPut("old", "old"))))
			m.want("applied", "", ops(declare("1", test.declaration), putRow("1", "v")))
			m.wantRecords(test.want)

			m.want("applied", "", ops(command.Op{Kind: command.OpDelete, Key: byName.RowKey("1")}))
			if left := contents(t, m.Store()); len(left) != 1 {
				t.Errorf("got %q after the deletion, want only the definition", left)
			}
		})
	}
}

func TestDeclarationOfAStoredRow(t *testing.T) {
	m := newIndexedMachine(t, command.LevelIndexes)
	m.want("applied", "", ops(putRow("1", "v"), putRow("2", "v")))
	m.want("applied", "", ops(define(byName, indexing.Building)))
	snapshot := m.index
	m.want("applied", "", ops(putRow("2", "changed")))

	stale := forStored(snapshot, "a")
	m.want("applied", "", ops(declare("1", stale), declare("2", stale), declare("absent", stale)))
	m.wantRecords("e:a:1 m:2")
	m.want("applied", "", ops(declare("1", forStored(m.index, "b")), declare("2", forStored(m.index, "b"))))
	m.wantRecords("e:a:1 e:b:2")
}

// Below the level, the records are ordinary keys of an extension, as in stored logs.
func TestIndexesNeedTheirLevel(t *testing.T) {
	m := newIndexedMachine(t, command.LevelIndexes-1)
	m.want("denied", "app", ops(define(byName, indexing.Ready)))
	m.want("applied", "", ops(define(byName, indexing.Ready)))
	m.want("applied", "", ops(putRow("1", "v"), declare("1", forPut("v", "a"))))
	m.wantRecords("w:1")

	m.apply(command.EncodeLevel(command.SupportedLevels[command.LevelIndexes-1]))
	m.want("applied", "app", ops(putRow("2", "v")))
	m.machine = newMachine(t, m.Store()) // a restart
	m.want("applied", "app", ops(putRow("3", "v")))
	m.wantRecords("m:2 m:3 w:1")
}

func TestIndexRecordsFollowTheTablesPermissions(t *testing.T) {
	absent := []command.Condition{{Kind: command.CondVersion, Key: byName.RowKey("2")}}
	declared := []command.Op{putRow("2", "v"), declare("2", forPut("v", "a"))}
	anEntry := byName.InternalKey(indexing.KindEntry, indexing.Entry("a", "1"))
	deletion := command.Op{Kind: command.OpDelete, Key: anEntry}
	attachment := command.Attach(define(byName, indexing.Ready), command.Lifetime{Lease: 1})
	guess := forPut("v")
	guess.Basis = indexing.ForRewrite

	for _, test := range []struct {
		name, role, want string
		write            command.Write
	}{
		{"declare a written row", "writer", "applied", command.Write{Ops: declared}},
		{"declare a created row", "creator", "applied", command.Write{Ops: declared, Conditions: absent}},
		{"declare an existing row", "creator", "denied", ops(declare("1", forStored(99, "b")))},
		{"declare the own row", "tenant", "applied", ops(declare("1", forStored(99, "b")))},
		{"declare another's row", "tenant", "denied", ops(declare("2", forStored(99, "b")))},
		{"test for an entry", "writer", "denied", command.Write{Conditions: []command.Condition{
			{Kind: command.CondPresent, Key: anEntry},
		}}},
		{"guess the keys of an unread row", "writer", "applied", ops(putRow("1", "v"), declare("1", guess))},
		{"drop", "app", "applied", ops(define(byName, indexing.Dropping))},
		{"drop without reading", "writer", "denied", ops(define(byName, indexing.Dropping))},
		{"drop with a part of the table", "tenant", "denied", ops(define(byName, indexing.Dropping))},
		{"expire the definition", "app", "denied", ops(attachment)},
		{"put an entry", "", "read-only", ops(command.Op{Key: anEntry})},
		{"delete an entry", "app", "read-only", ops(deletion)},
	} {
		t.Run(test.name, func(t *testing.T) {
			m := newIndexedMachine(t, command.LevelIndexes)
			m.want("applied", "app", ops(define(byName, indexing.Ready)))
			m.want("applied", "app", ops(putRow("1", "v"), declare("1", forPut("v", "a"))))
			m.want(test.want, test.role, test.write)
		})
	}

	// A range must not reach into the records of the next table.
	reader := access.Table{Roles: []access.Role{{Name: "r", Read: [][]byte{[]byte("u/")}}}}
	beyond := indexing.Space.Range(nil)
	beyond.Start = anEntry
	if err := reader.Check(access.Client("r"), access.Range(access.Read, *beyond)); err == nil {
		t.Error("a reader of one table may scan the entries of others")
	}
}

func TestIndexesAreBounded(t *testing.T) {
	m := newIndexedMachine(t, command.LevelIndexes)
	named := func(prefix, name string) command.Op {
		return define(indexing.Index{Prefix: prefix, Name: name}, indexing.Ready)
	}
	m.want("refused", "", ops(named("a", "1"), named("b", "1")))
	m.want("refused", "", ops(named("a", strings.Repeat("n", indexing.MaxName))))

	for i := range indexing.MaxPerTable {
		m.want("applied", "", ops(named(strings.Repeat("a", i+1), "nested")))
	}
	m.want("refused", "", ops(named("", "around")))
	for i := indexing.MaxPerTable; i < indexing.MaxIndexes; i++ {
		m.want("applied", "", ops(named(fmt.Sprintf("t%04d", i), "x")))
	}
	m.want("refused", "", ops(named("new", "x")))
	m.want("applied", "", ops(define(indexing.Index{Prefix: "a", Name: "nested"}, indexing.Dropping)))
}

// A write outside indexed tables costs no allocation, and no read.
func TestOtherWritesPayNothingForIndexes(t *testing.T) {
	m := newIndexedMachine(t, command.LevelIndexes)
	w := ops(command.Op{Key: keyspace.Users.Name([]byte("other/1"))}, command.Op{Key: keyspace.Lease(1)})
	for _, name := range []string{"without indexes", "with an index"} {
		b := m.newBatch()
		b.store = nil // a read would panic
		allocations := testing.AllocsPerRun(100, func() {
			rows, _, err := b.planIndexes(w)
			require.NoError(t, err)
			require.NoError(t, b.updateIndexes(rows))
		})
		if allocations != 0 {
			t.Errorf("%s: got %v allocations, want 0", name, allocations)
		}
		m.want("applied", "", ops(define(byName, indexing.Ready)))
	}
}

// How the log is split into batches does not change the records.
func TestIndexesInOneBatch(t *testing.T) {
	log := []Entry{registerEntry(1), entry(2, command.EncodeLevel(command.SupportedLevels.Latest()))}
	for _, w := range []command.Write{
		ops(define(byName, indexing.Ready)),
		ops(putRow("1", "v"), declare("1", forPut("v", "a", "b"))),
		ops(putRow("2", "v"), declare("2", forPut("v", "a"))),
		ops(putRow("1", "w"), command.Op{Kind: command.OpAppend, Key: byName.RowKey("")}),
		ops(declare("1", forStored(6, "c"))),
		ops(define(byName, indexing.Dropping)),
		ops(putRow("3", "v")),
	} {
		index := uint64(len(log) + 1)
		log = append(log, writeEntry(index, 1, index, index, w))
	}

	together, apart := freshMachine(t), freshMachine(t)
	together.results(t, log...)
	for _, e := range log {
		apart.results(t, e)
	}
	if got, want := contents(t, together.Store()), contents(t, apart.Store()); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
