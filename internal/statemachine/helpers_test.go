package statemachine

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// tester is *testing.T or *rapid.T.
type tester interface {
	Helper()
	Fatal(...any)
	Fatalf(string, ...any)
	Cleanup(func())
}

// machine is a state machine that records the arguments of its callbacks.
type machine struct {
	*Machine
	clusters []string
	failures []error
	changes  []MemberChange
	levels   []uint64
}

func newMachine(t tester, store *storage.Store) *machine {
	t.Helper()
	m, err := openMachine(store, nil)
	require.NoError(t, err)
	return m
}

// openMachine opens a machine that supports the given feature levels; nil means all.
func openMachine(store *storage.Store, levels command.Levels) (*machine, error) {
	m := &machine{}
	var err error
	m.Machine, err = New(store, Config{
		DecodeMembers: decodeMembers,
		OnClusterID:   func(id []byte) error { m.clusters = append(m.clusters, string(id)); return nil },
		OnMembership:  func(changes []MemberChange) { m.changes = append(m.changes, changes...) },
		OnFailure:     func(err error) { m.failures = append(m.failures, err) },
		Levels:        levels,
		OnLevel:       func(level uint64) { m.levels = append(m.levels, level) },
	})
	return m, err
}

// decodeMembers decodes the data of a membershipEntry: a list of addresses, in which a trailing "*"
// marks a voter.
func decodeMembers(data []byte) (members []Member, err error) {
	for word := range strings.FieldsSeq(string(data)) {
		address, voter := strings.CutSuffix(word, "*")
		members = append(members, Member{address, voter})
	}
	return members, nil
}

// freshMachine returns a machine with an empty state in memory.
func freshMachine(t *testing.T) *machine {
	t.Helper()
	store, err := storage.OpenMemory(nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = store.Close() }) // Close is idempotent
	return newMachine(t, store)
}

// results applies entries and returns their results. It fails the test on an error.
func (m *machine) results(t tester, logs ...Entry) []command.Result {
	t.Helper()
	results, err := m.Apply(logs)
	require.NoError(t, err)
	return results
}

func (m *machine) checksum(t tester) [sha256.Size]byte {
	t.Helper()
	v, err := m.Store().Snapshot()
	require.NoError(t, err)
	defer v.Release()
	sum, err := v.Checksum(context.Background())
	require.NoError(t, err)
	return sum
}

// contents lists "key=value@version".
func contents(t tester, s *storage.Store) []string {
	t.Helper()
	it := s.NewIterator(nil, nil)
	defer it.Release()
	pairs := []string{}
	for it.Next() {
		pairs = append(pairs, fmt.Sprintf("%s=%s@%d", it.Key(), it.Value(), it.Version()))
	}
	require.NoError(t, it.Error())
	return pairs
}

// entry returns a log entry with a command, of term 1.
func entry(index uint64, data []byte) Entry {
	return Entry{Index: index, Term: 1, Data: data}
}

// secretOf returns the secret that registerEntry gives to a session.
func secretOf(session uint64) (secret command.Proof) {
	binary.BigEndian.PutUint64(secret[:], session)
	return secret
}

func registerEntry(index uint64) Entry {
	return entry(index, command.EncodeRegister(secretOf(index)))
}

func writeEntry(index, session, seq, low uint64, writes ...command.Write) Entry {
	return keepingEntry(index, session, seq, low, nil, writes...)
}

// keepingEntry is like writeEntry, but the sender asks to retain outcomes below its low-water mark.
func keepingEntry(index, session, seq, low uint64, kept []command.Span, writes ...command.Write) Entry {
	encoded := make([][]byte, len(writes))
	for i, w := range writes {
		encoded[i] = command.EncodeWrite(w)
	}
	return entry(index, command.EncodeWrites(session, secretOf(session), seq, low, kept, encoded))
}

func resolveEntry(index, session, seq uint64) Entry {
	return entry(index, command.EncodeResolve(session, secretOf(session), seq))
}

func endEntry(index, session uint64) Entry {
	return entry(index, command.EncodeEnd(session, secretOf(session)))
}

// proving returns the entry with the session's secret replaced by proof.
func (e Entry) proving(session uint64, proof command.Proof) Entry {
	secret := secretOf(session)
	e.Data = bytes.Replace(e.Data, secret[:], proof[:], 1)
	return e
}

// summary returns a result as text: the result of each write, by its number.
func summary(r command.Result) string {
	if r.Status == command.StatusNoSession {
		return "no session"
	}
	if r.Status == command.StatusTooManySessions {
		return "no room"
	}
	var words []string
	for _, o := range r.Outcomes {
		for seq := o.First; seq < o.End(); seq++ {
			rejection, rejected := o.RejectionOf(seq)
			words = append(words, fmt.Sprintf("%d:%s", seq,
				outcomeModel{o.Status, o.Index, rejected, rejection.Condition, rejection.TooOld}))
		}
	}
	return strings.Join(words, " ")
}

func summaries(results []command.Result) (all []string) {
	for _, r := range results {
		all = append(all, summary(r))
	}
	return all
}

func putOp(key, value string) command.Op {
	return command.Op{Key: []byte(key), Value: []byte(value)}
}
func deleteOp(key string) command.Op { return command.Op{Key: []byte(key), Kind: command.OpDelete} }

func ops(ops ...command.Op) command.Write { return command.Write{Ops: ops} }

func versionIs(key string, version uint64) command.Condition {
	return command.Condition{Kind: command.CondVersion, Key: []byte(key), Version: version}
}

// unchanged returns the condition that no key in a range was written after a version.
func unchanged(start, limit string, since uint64) command.Condition {
	return command.Condition{Kind: command.CondRange, Key: []byte(start), Limit: []byte(limit), Version: since}
}

// The first user key, and the end of all keys.
const first, end = "\x01", "\xff"
