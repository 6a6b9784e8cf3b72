package statemachine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The cache is bounded, however many keys there are, and keys in use stay cached.
func TestVersionsAreBounded(t *testing.T) {
	const keys = 100
	v := newVersionCache(keys * (versionCost + 8))
	hot := []byte("the hot1")
	v.add(hot, keyInfo{Version: 7, size: 1})
	for i := range 10 * keys {
		v.add(fmt.Appendf(nil, "%08d", i), keyInfo{Version: uint64(i)})
		if got, known := v.get(hot); !known || got.Version != 7 {
			t.Fatalf("after %d others, the key has %+v, %v; want version 7", i, got, known)
		}
		if n := len(v.newer) + len(v.older); n > 2*keys {
			t.Fatalf("there are %d keys, want at most %d", n, 2*keys)
		}
	}
	if _, known := v.get([]byte("00000000")); known {
		t.Error("an unused key is still cached")
	}
}

// The version of a large value is cached when it is written, and the version of a small value at
// its first condition. The test puts wrong versions into the cache to prove that conditions read
// them from there.
func TestConditionsReadTheCache(t *testing.T) {
	m := freshMachine(t)
	large, small := first+"large", first+"small"
	m.results(t, registerEntry(1), writeEntry(2, 1, 1, 1, ops(putOp(large, strings.Repeat("v", largeValue)), putOp(small, ""))))
	if _, known := m.versions.get([]byte(small)); known {
		t.Error("a small value is cached that is in no condition")
	}
	m.results(t, writeEntry(3, 1, 2, 1, command.Write{Conditions: []command.Condition{versionIs(small, 2)}}))
	for i, key := range []string{large, small} {
		if got, known := m.versions.get([]byte(key)); !known || got.Version != 2 {
			t.Fatalf("%s: %+v, %v; want it cached with version 2", key, got, known)
		}
		m.versions.wrote([]byte(key), keyInfo{Version: 999})
		index, seq := uint64(4+i), uint64(3+i)
		r := m.results(t, writeEntry(index, 1, seq, 1, command.Write{Conditions: []command.Condition{versionIs(key, 999)}}))
		if got, want := summary(r[0]), fmt.Sprintf("%d:@%d", seq, index); got != want {
			t.Errorf("%s: %s, want %s", key, got, want)
		}
	}
}

// However a key changes after a condition has cached its version, the next condition sees the
// change.
func TestCacheFollowsTheState(t *testing.T) {
	key := []byte(first + "k")
	holds := func(m *machine, index uint64, c command.Condition) bool {
		t.Helper()
		r := m.results(t, writeEntry(index, 1, index, 1, command.Write{Conditions: []command.Condition{c}}))
		return summary(r[0]) == fmt.Sprintf("%d:@%d", index, index)
	}

	for _, c := range []struct {
		name   string
		change func(m *machine) // may use the indexes 10 and 11
		want   uint64           // the key's version afterwards
	}{
		{"a write", func(m *machine) { m.results(t, writeEntry(10, 1, 10, 1, ops(putOp(string(key), "new")))) }, 10},
		{"a deletion", func(m *machine) { m.results(t, writeEntry(10, 1, 10, 1, ops(deleteOp(string(key))))) }, 0},
		{"two writes in one batch", func(m *machine) {
			m.results(t, writeEntry(10, 1, 10, 1, ops(deleteOp(string(key)))), writeEntry(11, 1, 11, 1, ops(putOp(string(key), "new"))))
		}, 11},
		{"a snapshot transfer", func(m *machine) {
			other := freshMachine(t)
			other.results(t, registerEntry(1), writeEntry(9, 1, 9, 1, ops(putOp(string(key), "new"))))
			require.NoError(t, m.Replace(install(t, other.Store())))
		}, 9},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := freshMachine(t)
			m.results(t, registerEntry(1), writeEntry(2, 1, 2, 1, ops(putOp(string(key), "old"))))
			if !holds(m, 3, command.Condition{Kind: command.CondValue, Key: key, Value: []byte("old")}) ||
				!holds(m, 4, versionIs(string(key), 2)) {
				t.Fatal("the first conditions do not hold")
			}

			c.change(m)
			if !holds(m, 20, versionIs(string(key), c.want)) {
				t.Errorf("the version is not %d", c.want)
			}
			if got := holds(m, 21, command.Condition{Kind: command.CondValue, Key: key, Value: []byte("new")}); got != (c.want != 0) {
				t.Errorf("the value is the new one: %v, want %v", got, c.want != 0)
			}
		})
	}
}

// An appended key is not cached, and the append invalidates a cached "does not exist" for it.
func TestAppendAfterCondition(t *testing.T) {
	m := freshMachine(t)
	key := first + "log/" + command.AppendSuffix(3, 2)
	m.results(t, registerEntry(1),
		writeEntry(2, 1, 1, 1, command.Write{Conditions: []command.Condition{versionIs(key, 0)}}),
		writeEntry(3, 1, 2, 1, ops(command.Op{Kind: command.OpAppend, Key: []byte(first + "log/")})))
	if _, known := m.versions.get([]byte(key)); known {
		t.Error("the key is in the cache")
	}
	r := m.results(t, writeEntry(4, 1, 3, 1, command.Write{Conditions: []command.Condition{versionIs(key, 3)}}))
	if got := summary(r[0]); got != "3:@4" {
		t.Errorf("a condition on the appended key's version: got %s, want 3:@4", got)
	}
}

// A write also updates a key in the older generation. Otherwise a stale condition would hold.
func TestWriteUpdatesOlderGeneration(t *testing.T) {
	v := newVersionCache(versionCost + 1) // one key per generation
	v.add([]byte("a"), keyInfo{Version: 1})
	v.add([]byte("b"), keyInfo{Version: 2})
	v.wrote([]byte("a"), keyInfo{Version: 3})
	if got, known := v.get([]byte("a")); known && got.Version != 3 {
		t.Errorf("got version %d, want 3", got.Version)
	}
}

// An unreadable key is not mistaken for an absent key, which a put-if-absent would overwrite.
func TestConditionOnUnreadableKey(t *testing.T) {
	m := freshMachine(t)
	b := m.newBatch()
	require.NoError(t, m.Store().Close())
	w := command.Write{Conditions: []command.Condition{versionIs("k", 0)}, Ops: []command.Op{putOp("k", "v")}}
	if rejection, err := b.applyWrite(w, 1, 1); err == nil {
		t.Errorf("got rejection %v, want the error of the read", rejection)
	}
}
