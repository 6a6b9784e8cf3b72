package data_test

import (
	"errors"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Every kind of write through a While handle succeeds while the condition holds, and fails
// afterwards.
func TestWhile(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, k := clustertest.Context(t), []byte("k")
		open := db.Extension("gate")
		require.NoError(t, open.Put([]byte("open"), nil, nil))
		// The condition refers to the extension's key space, regardless of where the handle writes.
		writing := db.While(open.Also(nil, skiff.IfPresent([]byte("open")))).While(skiff.IfAbsent([]byte("closed")))

		batch := new(leveldb.Batch)
		batch.Put(k, nil)
		lease, err := writing.NewLease(ctx, time.Hour)
		require.NoError(t, err)
		defer lease.Close(ctx)

		writes := map[string]func() error{
			"put":       func() error { return writing.Put(k, nil, nil) },
			"delete":    func() error { return writing.Delete(k, nil) },
			"batch":     func() error { return writing.Write(batch, nil) },
			"extension": func() error { return writing.Extension("e").Put(k, nil, nil) },
			"ttl":       func() error { return writing.WithTTL(time.Hour).Put(k, nil, nil) },
			"lease":     func() error { return lease.DB().Put(k, nil, nil) },
			"commit":    func() error { return writing.WithCommit(skiff.CommitAll).Put(k, nil, nil) },
			"condition": func() error { _, err := writing.WriteIf(ctx, batch, skiff.IfPresent(k)); return err },
			"append":    func() error { _, err := writing.Append(ctx, k, nil); return err },
			"range": func() error {
				_, err := writing.DeleteRange(ctx, util.BytesPrefix(k))
				return errors.Join(err, db.Put(k, nil, nil))
			},
			"update": func() error {
				return writing.Update(ctx, func(tx *skiff.Tx) error {
					_, err := tx.Has(k)
					return errors.Join(err, tx.Put(k, nil))
				})
			},
			"transaction": func() error {
				tr, err := writing.OpenTransaction()
				if err != nil {
					return err
				}
				if _, err := tr.Has(k, nil); err != nil {
					return err
				}
				return errors.Join(tr.Put(k, nil, nil), db.Put([]byte("other"), nil, nil), tr.Commit())
			},
		}

		check := func(want error) {
			t.Helper()
			for name, write := range writes {
				require.NoError(t, db.Put(k, nil, nil))
				if err := write(); !errors.Is(err, want) || errors.Is(err, skiff.ErrConflict) {
					t.Errorf("%s: %v, want %v", name, err, want)
				}
			}
		}

		check(nil)

		if err := db.Put(k, nil, nil); err != nil { // the last write may have deleted k
			t.Fatal(err)
		}
		if _, err := writing.WriteIf(ctx, batch, skiff.IfAbsent(k)); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("a condition of the write itself: got %v, want ErrConflict", err)
		}
		if _, err := writing.WriteIf(ctx, batch, skiff.WithToken("malformed")); !errors.Is(err, skiff.ErrRejected) {
			t.Errorf("a token of the write itself: got %v, want ErrRejected", err)
		}

		require.NoError(t, open.Delete([]byte("open"), nil))
		check(skiff.ErrConditionEnded)
		if _, err := writing.Get(k, nil); err != nil {
			t.Errorf("a read: %v", err)
		}

		for name, c := range map[string]skiff.Condition{"empty": {}, "token": skiff.WithToken("t"), "batch": db.Also(batch)} {
			if err := db.While(c).Put(k, nil, nil); !errors.Is(err, skiff.ErrRejected) || errors.Is(err, skiff.ErrConditionEnded) {
				t.Errorf("%s: got %v, want ErrRejected, not ErrConditionEnded", name, err)
			}
		}
	})
}

// If a transaction conflicts and its While condition fails too, it returns ErrConditionEnded,
// because a retry cannot help.
func TestWhileErrorPrecedesConflict(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		k := []byte("k")
		tr, err := db.While(skiff.IfAbsent([]byte("closed"))).OpenTransaction()
		require.NoError(t, err)
		_, err = tr.Has(k, nil)
		require.NoError(t, errors.Join(err, tr.Put(k, nil, nil), db.Put(k, nil, nil), db.Put([]byte("closed"), nil, nil)))
		if err := tr.Commit(); !errors.Is(err, skiff.ErrConditionEnded) {
			t.Errorf("commit: got %v, want ErrConditionEnded", err)
		}
	})
}

// While the handle's condition holds, a conflict on the condition's key is an ordinary ErrConflict.
func TestWhileAndConflictOnOneKey(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, k := clustertest.Context(t), []byte("k")
		clustertest.MustPut(t, db, "k", "1")
		present := db.While(skiff.IfPresent(k))
		if _, err := present.PutIfAbsent(ctx, k, nil); !errors.Is(err, skiff.ErrConflict) || errors.Is(err, skiff.ErrConditionEnded) {
			t.Errorf("PutIfAbsent: got %v, want ErrConflict, not ErrConditionEnded", err)
		}

		attempts := 0
		err := present.Update(ctx, func(tx *skiff.Tx) error {
			_, err := tx.Get(k)
			if attempts++; attempts == 1 {
				clustertest.MustPut(t, db, "k", "2")
			}
			return errors.Join(err, tx.Put(k, []byte("3")))
		})
		if err != nil || attempts != 2 {
			t.Errorf("Update: %v after %d attempts, want success after 2", err, attempts)
		}
	})
}

// A batch from Also is fenced by the While conditions of its own handle, whichever handle writes it.
func TestAlsoKeepsWhile(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, k, owner := clustertest.Context(t), []byte("k"), []byte("owner")
		isOwner := skiff.IfValue(owner, []byte("me")) // a write may compare a value only once
		fenced := db.While(isOwner)
		batch := new(leveldb.Batch)
		batch.Put(k, nil)

		writes := []struct {
			name   string
			writer *skiff.DB
			also   []skiff.Condition
		}{
			{name: "by a plain handle", writer: db, also: []skiff.Condition{fenced.Extension("e").Also(batch)}},
			{name: "by the fenced handle", writer: fenced, also: []skiff.Condition{fenced.Extension("e").Also(batch)}},
			{name: "by an equal handle", writer: db.While(isOwner), also: []skiff.Condition{fenced.Also(batch)}},
			{name: "twice", writer: db, also: []skiff.Condition{fenced.Also(batch), fenced.Extension("e").Also(batch)}},
			{name: "nested", writer: db, also: []skiff.Condition{db.Extension("e").Also(nil, fenced.Also(batch))}},
			{name: "repeated by hand", writer: db, also: []skiff.Condition{fenced.Also(batch, isOwner)}},
			{name: "within While", writer: db.While(fenced.Also(nil))},
		}
		for _, test := range writes {
			require.NoError(t, db.Put(owner, []byte("me"), nil))
			if _, err := test.writer.WriteIf(ctx, batch, test.also...); err != nil {
				t.Errorf("%s, while the condition holds: %v", test.name, err)
			}

			_, err := test.writer.WriteIf(ctx, batch, append(test.also, skiff.IfAbsent(k))...)
			if !errors.Is(err, skiff.ErrConflict) || errors.Is(err, skiff.ErrConditionEnded) {
				t.Errorf("%s, with another condition that fails: got %v, want only ErrConflict", test.name, err)
			}

			require.NoError(t, db.Put(owner, []byte("another"), nil))
			if _, err := test.writer.WriteIf(ctx, batch, test.also...); !errors.Is(err, skiff.ErrConditionEnded) {
				t.Errorf("%s, afterwards: got %v, want ErrConditionEnded", test.name, err)
			}
		}
	})
}
