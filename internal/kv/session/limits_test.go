package session

import (
	"errors"
	"fmt"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
)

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
			t.Errorf("%s: %v", test.name, err)
		}
	}
}
