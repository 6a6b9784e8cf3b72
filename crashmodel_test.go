package skiff

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// This file models the state that a node must have after a crash, and compares a store with it.

// expectedState computes the expected state without the state machine.
type expectedState struct {
	applied  storage.Position
	config   uint64
	cluster  []byte
	pairs    map[string]replicaPair
	sessions map[uint64]*command.Session
}

type replicaPair struct {
	value   []byte
	version uint64
}

// expected lists the expected state after the committed entries up to an index.
func (l *recording) expected(t *testing.T, upto uint64) []string {
	t.Helper()
	if l.images[upto] == nil {
		r := expectedState{pairs: map[string]replicaPair{}, sessions: map[uint64]*command.Session{}}
		for i := uint64(1); i <= upto; i++ {
			r.apply(t, l.agreed(i))
		}
		if l.images == nil {
			l.images = map[uint64][]string{}
		}
		l.images[upto] = r.list()
	}
	return l.images[upto]
}

func (r *expectedState) apply(t *testing.T, e *raft.Log) {
	t.Helper()
	switch e.Type {
	case raft.LogNoop, raft.LogBarrier:
		return
	case raft.LogConfiguration:
		r.config = e.Index
	default:
		c, err := command.Decode(e.Data)
		require.NoError(t, err)
		r.command(c, e.Index)
	}
	r.applied = storage.Position{Index: e.Index, Term: e.Term}
}

func (r *expectedState) command(c *command.Command, index uint64) {
	s := r.sessions[c.Session]
	switch {
	case c.Kind == command.KindInit:
		r.cluster = c.ClusterID
		return
	case c.Kind == command.KindRegister:
		r.sessions[index] = &command.Session{LastIndex: index}
		return
	case s == nil:
		return
	}

	s.LastIndex = index
	s.Advance(c.Low, c.Kept)
	if _, seen := s.Lookup(command.Span{First: c.Seq, Count: 1}); seen {
		return
	}
	s.Record(command.Outcome{First: c.Seq, Count: 1, Index: index})

	for _, op := range c.Writes[0].Ops {
		if op.Kind == command.OpDelete {
			delete(r.pairs, string(op.Key))
		} else {
			r.pairs[string(op.Key)] = replicaPair{op.Value, index}
		}
	}
}

func (r *expectedState) list() []string {
	list := []string{replicaHead(r.applied, r.config, r.cluster)}
	for _, id := range slices.Sorted(maps.Keys(r.sessions)) {
		list = append(list, fmt.Sprintf("session %d: %x", id, r.sessions[id].Encode()))
	}
	for _, key := range slices.Sorted(maps.Keys(r.pairs)) {
		list = append(list, fmt.Sprintf("%s@%d: %s", key, r.pairs[key].version, r.pairs[key].value))
	}
	return list
}

func replicaHead(applied storage.Position, config uint64, cluster []byte) string {
	return fmt.Sprintf("at %d of term %d, configuration %d, cluster %x", applied.Index, applied.Term, config, cluster)
}

// listState lists the content of a state store in the format of expectedState.list.
func listState(t *testing.T, s *storage.Store) []string {
	t.Helper()
	applied, err := s.Applied()
	require.NoError(t, err)
	config, err := s.Configuration()
	require.NoError(t, err)
	cluster, err := s.ClusterID()
	require.NoError(t, err)
	list := []string{replicaHead(applied, config.Index, cluster)}
	require.NoError(t, s.Sessions(func(id uint64, data []byte) error {
		list = append(list, fmt.Sprintf("session %d: %x", id, data))
		return nil
	}))

	it := s.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		list = append(list, fmt.Sprintf("%s@%d: %s", it.Key(), it.Version(), it.Value()))
	}
	require.NoError(t, it.Error())
	return list
}

// difference returns the first line in which two lists differ.
func difference(got, want []string) string {
	for i := range max(len(got), len(want)) {
		g, w := "nothing", "nothing"
		if i < len(got) {
			g = fmt.Sprintf("%.80q", got[i])
		}
		if i < len(want) {
			w = fmt.Sprintf("%.80q", want[i])
		}
		if g != w {
			return fmt.Sprintf("line %d of %d is %s, want %s", i, len(want), g, w)
		}
	}
	return ""
}
