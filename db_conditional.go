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

// Condition is a precondition of a write; see [DB.WriteIf].
type Condition struct {
	condition  command.Condition // its key has no key space prefix yet
	hasToken   bool              // set by WithToken, which leaves condition empty
	token      Token
	spaceWrite *spaceWrite // set by DB.Also, which leaves condition empty
	expiry     *Expiry     // set by SetExpiry, which sets only the key of condition
}

// IfAbsent holds if key does not exist.
func IfAbsent(key []byte) Condition { return IfVersion(key, 0) }

// IfPresent holds if key exists.
func IfPresent(key []byte) Condition {
	return Condition{condition: command.Condition{Kind: command.CondPresent, Key: slices.Clone(key)}}
}

// IfValue holds if key exists and has this value.
func IfValue(key, value []byte) Condition {
	return Condition{
		condition: command.Condition{Kind: command.CondValue, Key: slices.Clone(key), Value: slices.Clone(value)},
	}
}

// IfVersion holds if key has this version, as returned by [DB.GetVersioned]. Version 0 means that
// the key does not exist.
func IfVersion(key []byte, version uint64) Condition {
	return Condition{condition: command.Condition{Kind: command.CondVersion, Key: slices.Clone(key), Version: version}}
}

// GetVersioned returns the value of key and its version. The version is the index of the log entry
// that last wrote the key. Every write increases a key's version, even if the key was deleted in
// between. If the key does not exist, the error is leveldb.ErrNotFound and the version is 0. The
// caller owns the value.
func (db *DB) GetVersioned(ctx context.Context, key []byte) (value []byte, version uint64, err error) {
	if err := db.checkOpen(); err != nil {
		return nil, 0, err
	}

	value, version, err = db.backend.Get(ctx, byte(db.consistency), db.space.Name(key), nil)
	if err == leveldb.ErrNotFound {
		return nil, 0, leveldb.ErrNotFound
	}
	return value, version, db.wrap(ctx, "get", err)
}

// TimeOf returns when a version (see [DB.GetVersioned]) was written, according to the clocks of a
// majority of the voters. The result can be up to a second too early, or for older versions up to a
// thirtieth of their age. Right after a start, until the leader has read those clocks, a write gets
// the time of the write before it. If the version does not exist or its time is unknown, the error
// is leveldb.ErrNotFound.
func (db *DB) TimeOf(ctx context.Context, version uint64) (time.Time, error) {
	if err := db.checkOpen(); err != nil {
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
// write can come between the check and the batch. A nil or empty batch only checks the conditions.
//
// WriteIf returns the new version of the written keys. No other write to these keys has the same
// version. With [WithToken], this holds only if the token's original write also returned a version.
func (db *DB) WriteIf(ctx context.Context, batch *leveldb.Batch, conditions ...Condition) (version uint64, err error) {
	ops, err := opsOf(batch, db.space)
	if err != nil {
		return 0, db.wrap(ctx, "write", withCause(ErrNotApplied, err))
	}
	return db.writeIf(ctx, "write", ops, conditions...)
}

// While returns a handle that adds condition c to every write. Use it for fencing, for example to
// write only while a lock is held; see [github.com/skiffdb/skiff/lock.Lock.Condition]. The
// condition also applies to transactions, to derived handles and to [DB.Also]. If it does not hold,
// the write fails with [ErrConditionEnded], and [DB.Update] does not retry.
//
// The condition refers to keys in the key space of db. If c comes from [WithToken] or [SetExpiry],
// or carries a batch from [DB.Also], every write fails with [ErrRejected].
func (db *DB) While(c Condition) *DB {
	derived := *db
	derived.whileConditions = append(slices.Clone(db.whileConditions), db.inKeySpace(c))
	return &derived
}

// fencingConditions returns the handle's [DB.While] conditions, with their key space prefixes.
func (db *DB) fencingConditions() ([]command.Condition, error) {
	if db.whileConditions == nil {
		return nil, nil
	}

	fencing := conditionalWrite{whileConditions: slices.Clone(db.whileConditions)}
	for i := 0; i < len(fencing.whileConditions); i++ { // a condition from Also can add more
		if err := fencing.add(db.space, fencing.whileConditions[i:i+1]); err != nil {
			return nil, err
		}
	}
	if fencing.token != nil || len(fencing.Ops) > 0 || fencing.leases != nil {
		return nil, withCause(ErrRejected, errors.New("the condition of While must not have a token, a batch or an expiry"))
	}
	return distinctConditions(fencing.Conditions), nil
}

// withFencing returns a copy of w whose conditions begin with fencing. The state machine reports
// the first condition that fails, so a transaction conflict cannot mask a failure of these.
func withFencing(w *session.Write, fencing []command.Condition) *session.Write {
	write := session.NewWrite(command.Write{Conditions: slices.Concat(fencing, w.Conditions), Ops: w.Ops})
	write.Versioned = w.Versioned
	write.Keep = w.Keep
	write.Token = w.Token
	write.Background = w.Background
	return write
}

// conflictIn returns the failed condition that a write's error reports, or nil.
func conflictIn(err error) *session.Conflict {
	if !errors.Is(err, ErrConflict) {
		return nil
	}
	conflict, _ := errors.AsType[*session.Conflict](err)
	return conflict
}

// distinctConditions removes duplicate conditions in place. The handles in one transaction often
// share a condition, and a write may compare each key's value only once.
func distinctConditions(conditions []command.Condition) []command.Condition {
	type identity struct {
		kind       command.ConditionKind
		key, value string
		version    uint64
	}

	seen := map[identity]bool{}
	return slices.DeleteFunc(conditions, func(c command.Condition) bool {
		id := identity{kind: c.Kind, key: string(c.Key), value: string(c.Value), version: c.Version}
		repeated := seen[id]
		seen[id] = true
		return repeated
	})
}

// PutIfAbsent creates key with the given value, and returns its version. If the key already exists,
// the error is [ErrConflict].
func (db *DB) PutIfAbsent(ctx context.Context, key, value []byte) (version uint64, err error) {
	return db.writeIf(ctx, "put", []command.Op{{Key: db.space.Name(key), Value: value}}, IfAbsent(key))
}

// CompareAndSwap sets the value of key if it has the given version, and returns the new version.
// Version 0 means that the key does not exist. If the version differs, the error is [ErrConflict].
func (db *DB) CompareAndSwap(
	ctx context.Context, key []byte, version uint64, value []byte,
) (newVersion uint64, err error) {
	return db.writeIf(ctx, "compare and swap", []command.Op{{Key: db.space.Name(key), Value: value}},
		IfVersion(key, version))
}

// Append stores value under a new unique key, and returns that key. The key is prefix followed by
// 20 characters from 0-9 and a-v. Keys sort in log order: a call that starts after another call has
// returned, on any node, gets a greater key. An iterator that starts after the last key seen
// therefore returns everything appended since.
//
// After [ErrUnknownOutcome], [DB.Resolve] reports whether the value was appended, but not its key.
// To be able to find the value in that case, include an ID in it.
func (db *DB) Append(ctx context.Context, prefix, value []byte) (key []byte, err error) {
	w := command.Write{Ops: []command.Op{{Kind: command.OpAppend, Key: db.space.Name(prefix), Value: value}}}
	r, err := db.propose(ctx, "append", session.NewWrite(w))
	if err != nil && !errors.Is(err, ErrNotEverywhere) {
		return nil, err
	}

	// Rebuild the key as the state machine has built it, from the log index and the write's
	// sequence number.
	return append(slices.Clone(prefix), command.AppendSuffix(r.Version, r.Seq)...), err
}

// writeIf proposes a conditional write. The keys of ops must already have their key space prefix.
func (db *DB) writeIf(ctx context.Context, op string, ops []command.Op, conditions ...Condition) (uint64, error) {
	w := conditionalWrite{Ops: ops}
	if err := w.add(db.space, conditions); err != nil {
		return 0, db.wrap(ctx, op, err)
	}

	if len(w.whileConditions) > 0 {
		db = db.takeFencing(&w)
	}

	write := session.NewWrite(w.Write)
	write.Versioned = true // no other write to these keys may get the same version
	write.Token = w.token
	if w.leases == nil {
		r, err := db.propose(ctx, op, write)
		return r.Version, err
	}

	r, err := db.proposeAttached(ctx, op, write, groupByLease(w.Ops, w.leases, db.lease))
	return r.Version, err
}

// takeFencing returns a copy of db with the [DB.While] conditions that [DB.Also] has brought into w.
// It removes from w the conditions that repeat one of them.
func (db *DB) takeFencing(w *conditionalWrite) *DB {
	fenced := *db
	fenced.whileConditions = slices.Concat(db.whileConditions, w.whileConditions)

	// fencing has no duplicates, so it stays whole at the front.
	fencing, _ := fenced.fencingConditions() // the write itself reports any error
	w.Conditions = distinctConditions(slices.Concat(fencing, w.Conditions))[len(fencing):]
	return &fenced
}

// conditionalWrite collects the operations and conditions of a write, and its retry token
// ([WithToken]), if it has one.
type conditionalWrite struct {
	command.Write
	token  *session.Token
	leases map[string]leaseProvider // by prefixed key; see SetExpiry

	whileConditions []Condition // of the handles that have called Also; not expanded into Write
}

// add adds conditions on keys in space. It expands conditions from [DB.Also] into their batches and
// nested conditions.
func (w *conditionalWrite) add(space keyspace.Space, conditions []Condition) error {
	for _, c := range conditions {
		switch {
		case c.spaceWrite != nil:
			if err := w.addSpaceWrite(c.spaceWrite); err != nil {
				return err
			}
		case c.expiry != nil:
			if err := w.setExpiry(space.Name(c.condition.Key), *c.expiry); err != nil {
				return err
			}
		case c.hasToken && w.token != nil:
			return withCause(ErrRejected, errors.New("two tokens for one write"))
		case c.hasToken:
			token := session.Token(c.token)
			w.token = &token
		case c.condition.Kind == 0: // the zero Condition
			return withCause(ErrRejected, errors.New("an empty condition"))
		default:
			c.condition.Key = space.Name(c.condition.Key) // adds the key space prefix
			w.Conditions = append(w.Conditions, c.condition)
		}
	}
	return nil
}

// setExpiry records a [SetExpiry] for a prefixed key.
func (w *conditionalWrite) setExpiry(key []byte, e Expiry) (err error) {
	if w.leases == nil {
		w.leases = map[string]leaseProvider{}
	}
	w.leases[string(key)], err = providerOf(e)
	return err
}

// addSpaceWrite adds the batch and the conditions of a [DB.Also] call, in their own key space.
func (w *conditionalWrite) addSpaceWrite(part *spaceWrite) error {
	ops, err := opsOf(part.batch, part.space)
	if err != nil {
		return withCause(ErrNotApplied, err)
	}
	w.Ops = append(w.Ops, ops...)

	for _, c := range part.whileConditions {
		isSame := func(other Condition) bool { return other.spaceWrite == c.spaceWrite }
		if !slices.ContainsFunc(w.whileConditions, isSame) {
			w.whileConditions = append(w.whileConditions, c)
		}
	}
	return w.add(part.space, part.conditions)
}

// Token identifies a write whose outcome is unknown; see [Error.Token]. Pass it to [DB.Resolve] to
// learn the outcome, or to [WithToken] to retry safely. A token can be stored, and used by any
// process through any node. It is valid for that one write only.
//
// Resolve a token soon. Each node or client that writes has a session in the cluster, which stores
// write results for deduplication. The cluster holds up to 65,536 sessions, and expires a session
// in these cases:
//   - The session has not written during the last million log entries.
//   - The session table is more than half full, and the session has been idle for ten minutes.
//   - The session table is more than 90% full, and the session has been idle for one minute.
//
// A session keeps the results of writes with an unknown outcome for ten minutes, but only for the
// last 64 groups of such writes. A group is the writes that were batched into one Raft proposal.
// Once the result or its session has expired, the error is [ErrSessionExpired].
type Token string

// WithToken makes a write an idempotent retry of the write that token identifies. If any process
// has already had a write applied or rejected under the token, the retry returns that result. The
// retry then has no effect, even if its content differs.
//
// A retry is a new write, so it can overwrite the writes made since the original one.
//
// If the outcome is unknown again, the error carries the same token. With [ErrSessionExpired], the
// retry is not applied, and the outcome of the original write stays unknown. If [DB.Resolve] has
// returned [ErrNotApplied] for the token, the token is spent, and the error is [ErrRejected]. Other
// errors that imply ErrRejected, such as [ErrTooLarge], refer to the retry only.
func WithToken(token Token) Condition { return Condition{hasToken: true, token: token} }

// Resolve returns the outcome of a write that failed with [ErrUnknownOutcome]:
//   - nil: the write was applied, at the returned version.
//   - [ErrConflict]: a condition did not hold, the transaction had a conflict, or the write's
//     lease, also that of [DB.WithTTL], had ended.
//   - [ErrNotApplied]: the write was not applied and never will be, even if it is still in flight.
//   - [ErrUnknownOutcome]: the outcome is still unknown. Either ctx is done, or the result has
//     expired, in which case the error also matches [ErrSessionExpired].
//
// A malformed token, or a token from another cluster, returns an error that matches none of these.
//
// The version is unique per key if the write came from [DB.WriteIf], [DB.PutIfAbsent] or
// [DB.CompareAndSwap].
func (db *DB) Resolve(ctx context.Context, token Token) (version uint64, err error) {
	if err := db.checkOpen(); err != nil {
		return 0, err
	}
	r, err := db.backend.Resolve(ctx, session.Token(token))
	return r.Version, db.wrap(ctx, "resolve", err)
}
