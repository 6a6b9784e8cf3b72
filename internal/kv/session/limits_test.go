package session

import (
	"errors"
	"fmt"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// An error names each limit that must be raised, and the size that it must allow.
func TestErrorNamesEachLimit(t *testing.T) {
	l := Limits{Key: 10, Value: 100, Batch: 500, Reads: 100}
	put := func(key, value int) command.Op {
		return command.Op{Key: keyspace.Users.Name(make([]byte, key)), Value: make([]byte, value)}
	}

	for _, test := range []struct {
		ops  []command.Op
		want string
	}{
		{[]command.Op{put(10, 100)}, "<nil>"},
		{[]command.Op{put(1, 101), put(1, 200)}, "value of 200 bytes, the limit is 100 (MaxValueSize)"},
		{
			[]command.Op{put(1, 101), put(11, 1)},
			"key of 11 bytes, the limit is 10 (MaxKeySize); value of 101 bytes, the limit is 100 (MaxValueSize)",
		},
		{
			[]command.Op{put(1, 500)},
			"value of 500 bytes, the limit is 100 (MaxValueSize); batch of 517 bytes, the limit is 500 (MaxBatchSize)",
		},
	} {
		if got := fmt.Sprint(l.Check(command.Write{Ops: test.ops})); got != test.want {
			t.Errorf("got %s, want %s", got, test.want)
		}
	}
}

// The limit for the read set also applies to commands from clients, so that they cannot block the
// state machine.
func TestReadCostIsBounded(t *testing.T) {
	l := Limits{Key: 100, Value: 100, Batch: 1 << 20, Reads: 1 << 20}
	compares := func(keys int) (w command.Write) {
		for i := range keys {
			w.Conditions = append(w.Conditions, command.Condition{Kind: command.CondValue, Key: fmt.Append(nil, i)})
		}
		return w
	}

	w := compares(150)
	if err := errors.Join(l.CheckAll(nil), l.CheckAll([]command.Write{w}), l.CheckAll([]command.Write{w, {}})); err != nil {
		t.Error(err)
	}
	if err := l.CheckAll([]command.Write{w, w}); err == nil {
		t.Error("two of them together are let through")
	}

	large := compares(300)
	if err := l.CheckAll([]command.Write{large}); err != nil {
		t.Error(err)
	}
	if err := l.CheckAll([]command.Write{large, {Ops: []command.Op{{Key: []byte("k")}}}}); err == nil {
		t.Error("one that exceeds the bound by itself does not go alone")
	}
}

// A write can compare the value of each key only once.
func TestOneComparisonPerKey(t *testing.T) {
	value := func(key string) command.Condition {
		return command.Condition{Kind: command.CondValue, Key: []byte(key)}
	}
	version := func(key string, version uint64) command.Condition {
		return command.Condition{Kind: command.CondVersion, Key: []byte(key), Version: version}
	}
	for _, test := range []struct {
		name       string
		conditions []command.Condition
		ok         bool
	}{
		{"values of different keys", []command.Condition{value("a"), value("b")}, true},
		{"one key's value twice", []command.Condition{value("a"), value("b"), value("a")}, false},
		{"one key's version twice", []command.Condition{version("a", 1), version("a", 2)}, true},
	} {
		if err := checkNoDuplicateValueConditions(test.conditions); (err == nil) != test.ok {
			t.Errorf("%s: %v, want success: %t", test.name, err, test.ok)
		}
	}
}
