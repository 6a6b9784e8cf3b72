package session

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// machine is a state machine without raft.
type machine struct{ *statemachine.Machine }

func freshMachine(t *testing.T) machine {
	t.Helper()
	store, err := storage.OpenMemory(nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = store.Close() })
	m, err := statemachine.New(store, statemachine.Config{})
	require.NoError(t, err)
	return machine{m}
}

// result applies a command at a log index.
func (m machine) result(t *testing.T, index uint64, cmd []byte) command.Result {
	t.Helper()
	results, err := m.Apply([]statemachine.Entry{{Index: index, Term: 1, Data: cmd}})
	require.NoError(t, err)
	return results[0]
}

// contents lists "key=value@version".
func (m machine) contents(t *testing.T) []string {
	t.Helper()
	it := m.Store().NewIterator(nil, nil)
	defer it.Release()
	pairs := []string{}
	for it.Next() {
		pairs = append(pairs, fmt.Sprintf("%s=%s@%d", keyspace.Users.Key(it.Key()), it.Value(), it.Version()))
	}
	require.NoError(t, it.Error())
	return pairs
}

func putOp(key, value string) command.Op {
	return command.Op{Key: keyspace.Users.Name([]byte(key)), Value: []byte(value)}
}

func deleteOp(key string) command.Op {
	return command.Op{Key: keyspace.Users.Name([]byte(key)), Kind: command.OpDelete}
}

func ops(ops ...command.Op) command.Write { return command.Write{Ops: ops} }

func versionIs(key string, version uint64) command.Condition {
	return command.Condition{Kind: command.CondVersion, Key: []byte(key), Version: version}
}

func bubble(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Second) }) // goleveldb's buffer pool outlives Close by a second
		test(t)
	})
}
