package skiff

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Condition is a condition of a write, see [DB.WriteIf].
type Condition struct {
	condition command.Condition // its keys have no key space yet
	once      bool              // made by WithToken; condition is empty then
	token     Token
	also      *part // made by DB.Also; condition is empty then
}

// IfAbsent holds if key does not exist.
func IfAbsent(key []byte) Condition { return IfVersion(key, 0) }

// IfPresent holds if key exists.
func IfPresent(key []byte) Condition {
	return Condition{condition: command.Condition{Kind: command.CondPresent, Key: slices.Clone(key)}}
}

// IfValue holds if key exists and has this value.
func IfValue(key, value []byte) Condition {
	return Condition{condition: command.Condition{Kind: command.CondValue, Key: slices.Clone(key), Value: slices.Clone(value)}}
}

// IfVersion holds if key has this version, as returned by [DB.GetVersioned]. Version 0 means that
// the key does not exist.
func IfVersion(key []byte, version uint64) Condition {
	return Condition{condition: command.Condition{Kind: command.CondVersion, Key: slices.Clone(key), Version: version}}
}

// GetVersioned returns the value of key and its version, which is the index of the log entry that
// wrote it. Each write of a key increases its version, also after a deletion. If the key does not
// exist, the error is leveldb.ErrNotFound and the version 0. The caller owns the value.
func (db *DB) GetVersioned(ctx context.Context, key []byte) (value []byte, version uint64, err error) {
	if err := db.ok(); err != nil {
		return nil, 0, err
	}
	value, version, err = db.backend.Get(ctx, byte(db.consistency), db.space.Name(key), nil)
	if err == leveldb.ErrNotFound {
		return nil, 0, leveldb.ErrNotFound
	}
	return value, version, db.wrap(ctx, "get", err)
}

// TimeOf returns when a version was written, see [DB.GetVersioned], by the clocks of a majority of
// the voters. The result is up to a second too early, and for older versions up to a thirtieth of
// their age. If the version does not exist, or its time is unknown, the error is
// leveldb.ErrNotFound.
func (db *DB) TimeOf(ctx context.Context, version uint64) (time.Time, error) {
	if err := db.ok(); err != nil {
		return time.Time{}, err
	}
	written, err := db.backend.TimeOf(ctx, byte(db.consistency), version)
	if err != nil {
		return time.Time{}, db.wrap(ctx, "get the time of a version", err)
	}
	return time.UnixMicro(written), nil
}

// WriteIf applies a batch atomically if all conditions hold. Otherwise it applies nothing and
// returns [ErrConflict]. The conditions are checked when the log entry is applied, so no other
// write comes between the check and the batch. A nil or empty batch only checks the conditions.
//
// The returned version is that of all written keys. No other write of these keys has the same one.
// With [WithToken], that is only so if the first write under the token returned a version too.
func (db *DB) WriteIf(ctx context.Context, batch *leveldb.Batch, conditions ...Condition) (version uint64, err error) {
	ops, err := opsOf(batch, db.space)
	if err != nil {
		return 0, db.wrap(ctx, "write", withCause(ErrNotApplied, err))
	}
	return db.writeIf(ctx, "write", ops, conditions...)
}

// While returns a handle whose every write has a further condition, for example that a lock is still held, see
// [github.com/skiffdb/skiff/lock.Lock.Condition]. That includes the writes of transactions, and of handles that are made from
// this one. If the condition does not hold, the error is [ErrConditionEnded], and [DB.Update] does not retry.
//
// The condition is about keys in the key space of db. With that of [WithToken], or with a batch of [DB.Also], each write
// fails with [ErrRejected].
func (db *DB) While(c Condition) *DB {
	view := *db
	view.while = append(slices.Clone(db.while), db.Also(nil, c))
	return &view
}

// proposeWhile applies a write if the conditions of the handle hold, too.
func (db *DB) proposeWhile(ctx context.Context, op string, w *session.Write) (session.Receipt, error) {
	var own conditionalWrite
	err := own.add(db.space, db.while)
	if err == nil && (own.token != nil || len(own.Ops) > 0) {
		err = withCause(ErrRejected, errors.New("the condition of While has a token or a batch"))
	}
	if err != nil {
		return session.Receipt{}, db.wrap(ctx, op, err)
	}
	own.Conditions = distinct(own.Conditions)
	// The first condition that does not hold is reported. So a conflict of a transaction cannot hide that one of these has ended.
	write := session.NewWrite(command.Write{Conditions: slices.Concat(own.Conditions, w.Conditions), Ops: w.Ops})
	write.Versioned, write.Keep, write.Token, write.Background = w.Versioned, w.Keep, w.Token, w.Background
	plain := *db
	plain.while = nil
	r, err := plain.propose(ctx, op, write)
	conflict := new(session.Conflict)
	if errors.Is(err, ErrConflict) && errors.As(err, &conflict) && conflict.Condition < len(own.Conditions) {
		err = &Error{Op: op, Node: db.backend.Node(), Kind: ErrConditionEnded, Err: conflict}
	}
	return r, err
}

// distinct removes repeated conditions. The handles of one transaction often share one, and a write
// may compare each key's value only once.
func distinct(conditions []command.Condition) []command.Condition {
	type identity struct {
		kind       command.ConditionKind
		key, value string
		version    uint64
	}
	seen := map[identity]bool{}
	return slices.DeleteFunc(conditions, func(c command.Condition) bool {
		id := identity{c.Kind, string(c.Key), string(c.Value), c.Version}
		repeated := seen[id]
		seen[id] = true
		return repeated
	})
}

// PutIfAbsent sets the value of key if it does not exist, and returns its version. If it exists,
// the error is [ErrConflict].
func (db *DB) PutIfAbsent(ctx context.Context, key, value []byte) (version uint64, err error) {
	return db.writeIf(ctx, "put", []command.Op{{Key: db.space.Name(key), Value: value}}, IfAbsent(key))
}

// CompareAndSwap sets the value of key if it has the given version, and returns the new version.
// Version 0 means that the key does not exist. If the version differs, the error is [ErrConflict].
func (db *DB) CompareAndSwap(ctx context.Context, key []byte, version uint64, value []byte) (newVersion uint64, err error) {
	return db.writeIf(ctx, "compare and swap", []command.Op{{Key: db.space.Name(key), Value: value}}, IfVersion(key, version))
}

// Append stores value under a new unique key, and returns the key: prefix, followed by 20
// characters from 0 to 9 and a to v. The order of the keys is that of the log: a call that begins
// after another one has returned, on any node, gets a greater key. So an iterator that starts after
// the last key seen returns everything appended since.
//
// After [ErrUnknownOutcome], [DB.Resolve] returns whether the value was appended, but not its key.
// To find it then, store an id in the value.
func (db *DB) Append(ctx context.Context, prefix, value []byte) (key []byte, err error) {
	w := command.Write{Ops: []command.Op{{Kind: command.OpAppend, Key: db.space.Name(prefix), Value: value}}}
	r, err := db.propose(ctx, "append", session.NewWrite(w))
	if err != nil && !errors.Is(err, ErrNotEverywhere) {
		return nil, err
	}
	return append(slices.Clone(prefix), command.AppendSuffix(r.Version, r.Seq)...), err
}

// writeIf applies operations whose keys include the key space.
func (db *DB) writeIf(ctx context.Context, op string, ops []command.Op, conditions ...Condition) (uint64, error) {
	w := conditionalWrite{Write: command.Write{Ops: ops}}
	if err := w.add(db.space, conditions); err != nil {
		return 0, db.wrap(ctx, op, err)
	}
	p := session.NewWrite(w.Write)
	p.Versioned, p.Token = true, w.token
	r, err := db.propose(ctx, op, p)
	return r.Version, err
}

// conditionalWrite is a batch with its conditions, and the token of [WithToken].
type conditionalWrite struct {
	command.Write
	token *session.Token
}

// add adds conditions on keys in a key space, and the batches of [DB.Also] among them.
func (w *conditionalWrite) add(space keyspace.Space, conditions []Condition) error {
	for _, c := range conditions {
		switch {
		case c.also != nil:
			if err := w.addPart(c.also); err != nil {
				return err
			}
		case c.once && w.token != nil:
			return withCause(ErrRejected, errors.New("two tokens for one write"))
		case c.once:
			token := session.Token(c.token)
			w.token = &token
		case c.condition.Kind == 0:
			return withCause(ErrRejected, errors.New("an empty condition"))
		default:
			c.condition.Key = space.Name(c.condition.Key)
			w.Conditions = append(w.Conditions, c.condition)
		}
	}
	return nil
}

func (w *conditionalWrite) addPart(p *part) error {
	ops, err := opsOf(p.batch, p.space)
	if err != nil {
		return withCause(ErrNotApplied, err)
	}
	w.Ops = append(w.Ops, ops...)
	return w.add(p.space, p.conditions)
}

// Token names a write whose result did not arrive. It comes with the [Error]. It can be stored, and
// used by any process and through any node, with [DB.Resolve] or [WithToken]. It is valid for this
// write only, not for others of the same writer.
//
// Resolve a token soon. Each node and each client that writes has a session, with the results of its
// writes. The cluster has places for 65,536 sessions. It ends a session after a million log entries
// without a write of it. When more than half of the places are taken, it also ends those that were
// silent for ten minutes, and when more than nine tenths are, for one minute. Within a session it
// remembers unknown results for ten minutes, and those of the last 64 groups of writes. After that,
// and if the session was ended, the error is [ErrSessionExpired].
type Token string

// WithToken repeats a write with an unknown result, at most once: if a write was already applied or
// rejected under the token, by any process, its result is returned, and this one has no effect,
// even if it differs.
//
// If the result is unknown again, the error has the same token. With [ErrSessionExpired], this
// write is not applied, and the result of the first one stays unknown. If [DB.Resolve] has returned
// [ErrNotApplied] for the token, the token is used up, and the error is [ErrRejected]. Other errors
// that imply ErrRejected, such as [ErrTooLarge], are about this write alone.
func WithToken(token Token) Condition { return Condition{once: true, token: token} }

// Resolve returns the result of a write that failed with [ErrUnknownOutcome]. A nil error means
// that it was applied, at the version that is returned. [ErrConflict] means that a condition did
// not hold, or that the transaction had a conflict. [ErrNotApplied] means that it was not applied
// and never will be, even if it is still in transit.
//
// [ErrUnknownOutcome] means that the result is still not known: ctx has ended, or the result is
// forgotten, and the error is also [ErrSessionExpired]. A malformed token, or one of another
// cluster, gives none of these errors.
//
// The version is unique for each key if the write was made by [DB.WriteIf], [DB.PutIfAbsent] or
// [DB.CompareAndSwap].
func (db *DB) Resolve(ctx context.Context, token Token) (version uint64, err error) {
	if err := db.ok(); err != nil {
		return 0, err
	}
	r, err := db.backend.Resolve(ctx, session.Token(token))
	return r.Version, db.wrap(ctx, "resolve", err)
}
