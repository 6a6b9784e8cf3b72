package txn

import (
	"context"
	"errors"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// tester is *testing.T or *rapid.T.
type tester interface {
	Helper()
	Fatal(...any)
	Fatalf(string, ...any)
}

// solo is a state machine without raft, with one open session. It implements Database.
type solo struct {
	*statemachine.Machine
	store *storage.Store
	index uint64 // last log index

	tooOld int // this many commits are refused, as if their ranges were too old to check
}

func newSolo(t tester) *solo {
	store, err := storage.OpenMemory(nil)
	require.NoError(t, err)
	m, err := statemachine.New(store, statemachine.Config{})
	require.NoError(t, err)
	s := &solo{Machine: m, store: store}
	require.NoError(t, s.entry(command.EncodeRegister(command.Proof{}), nil))
	// The first range condition makes the state machine start to track recent writes.
	question := command.Write{Conditions: []command.Condition{{Kind: command.CondRange, Key: named("")}}}
	if err := s.Propose(context.Background(), question); !errors.Is(err, session.ErrTooOld) {
		t.Fatal(err)
	}
	return s
}

func (s *solo) entry(data []byte, result *command.Result) error {
	s.index++
	results, err := s.Apply([]statemachine.Entry{{Index: s.index, Term: 1, Data: data}})
	if err == nil && result != nil {
		*result = results[0]
	}
	return err
}

// Propose applies a write.
func (s *solo) Propose(_ context.Context, w command.Write) error {
	if s.tooOld > 0 {
		s.tooOld--
		return errs.WithCause(errs.ErrConflict, session.ErrTooOld)
	}
	var result command.Result
	seq := s.index + 1
	err := s.entry(command.EncodeWrites(1, command.Proof{}, seq, seq, nil, [][]byte{command.EncodeWrite(w)}), &result)
	if err != nil {
		return err
	}
	if r, rejected := result.Outcomes[0].RejectionOf(seq); r.TooOld {
		return session.ErrTooOld
	} else if rejected {
		return errs.ErrConflict
	}
	return nil
}

func (s *solo) Context() context.Context       { return context.Background() }
func (s *solo) Writable() error                { return nil }
func (s *solo) Wrap(_ string, err error) error { return err }
func (s *solo) View(context.Context) (View, error) {
	snapshot, err := s.store.Snapshot()
	return soloView{snapshot}, err
}

type soloView struct{ *storage.Snapshot }

func (v soloView) Get(_ context.Context, key []byte, ro *opt.ReadOptions) ([]byte, uint64, error) {
	return v.Snapshot.Get(key, ro)
}

func (v soloView) Iterator(_ func() context.Context, r *util.Range, ro *opt.ReadOptions) VersionedIterator {
	return v.NewIterator(r, ro)
}

func (v soloView) GetMany(ctx context.Context, keys [][]byte) ([]Versioned, error) {
	return GetEach(ctx, v, keys)
}

func (v soloView) Keys(ctx func() context.Context, r *util.Range, ro *opt.ReadOptions) VersionedIterator {
	return v.Iterator(ctx, r, ro)
}

func (v soloView) Version() (uint64, error) {
	applied, err := v.Applied()
	return applied.Index, err
}

// userTransaction is a transaction on user keys.
type userTransaction struct{ *Transaction }

func (s *solo) begin(t tester) userTransaction {
	t.Helper()
	v, err := s.View(context.Background())
	require.NoError(t, err)
	return userTransaction{New(s, v, 1<<30, 1<<30)}
}

func (tr userTransaction) get(key string) ([]byte, error) { return tr.Get(named(key), nil) }

func (tr userTransaction) iterator(slice *util.Range) iterator.Iterator {
	return keyspace.Users.Iterator(tr.NewIterator(keyspace.Users.Range(slice), nil))
}

func named(key string) []byte { return keyspace.Users.Name([]byte(key)) }

func putOp(key, value string) command.Op { return command.Op{Key: named(key), Value: []byte(value)} }
func deleteOp(key string) command.Op     { return command.Op{Key: named(key), Kind: command.OpDelete} }

func (s *solo) apply(t tester, ops ...command.Op) {
	t.Helper()
	require.NoError(t, s.Propose(context.Background(), command.Write{Ops: ops}))
}

// holds reports whether the transaction would commit now.
func (s *solo) holds(t tester, tr userTransaction) bool {
	t.Helper()
	conditions, err := tr.conditions(tr.view)
	require.NoError(t, err)
	err = s.Propose(context.Background(), command.Write{Conditions: conditions})
	if err != nil && err != errs.ErrConflict {
		t.Fatal(err)
	}
	return err == nil
}
