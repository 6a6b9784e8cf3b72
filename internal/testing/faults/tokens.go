package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// Tokens is a workload whose writers have short timeouts. A writer that gets ErrUnknownOutcome
// passes the write's token to other clients, as if to another process. Up to two of them
// concurrently resolve the token or repeat the write, through random nodes. Each token is resolved
// again at the end.
//
// All results for a write must agree and be true: an applied write is present with the returned
// version, and a write reported as not applied never appears. A token that was altered to name
// another write of the session must not affect that write.
//
// Some writers instead write again through the same node or client. The first write must then take
// effect before that one, or never.
var Tokens = Workload{"tokens", func(s *scope) work { return &tokenHistory{scope: s} }}

// tokenHistory records all writes and their reported results. Each write has its own key.
type tokenHistory struct {
	*scope
	writes []*trackedWrite
}

// trackedWrite is a write and all results reported for it.
type trackedWrite struct {
	kind    *writeKind
	key     []byte // no other key has this prefix
	token   skiff.Token
	answers []writeAnswer
	next    uint64 // the version of the writer's next write, or 0
}

// writeAnswer is one definite result reported for a write. The version is 0 if the API does not
// return it.
type writeAnswer struct {
	outcome  outcome
	rejected bool // not applied because of a conflict
	version  uint64
}

func (a writeAnswer) String() string {
	if a.rejected {
		return "rejected"
	}
	return fmt.Sprintf("%s at %d", a.outcome, a.version)
}

// writeKinds are the ways to write a key. The repeatable kinds return the version.
var writeKinds = []writeKind{
	{name: "put", repeatable: true},
	{name: "put if absent", repeatable: true, condition: skiff.IfAbsent},
	{name: "put if present", repeatable: true, condition: skiff.IfPresent, never: true},
	{name: "append"},
	{name: "update"},
}

type writeKind struct {
	name       string
	condition  func(key []byte) skiff.Condition
	never      bool // the condition never holds
	repeatable bool
}

// write writes the key, under the given token if there is one.
func (w *trackedWrite) write(ctx context.Context, db *skiff.DB, token skiff.Token) (version uint64, err error) {
	switch w.kind.name {
	case "append":
		_, err = db.Append(ctx, w.key, nil)
		return 0, err
	case "update":
		return 0, db.Update(ctx, func(tx *skiff.Tx) error { return tx.Put(w.key, nil) })
	}

	var b leveldb.Batch
	b.Put(w.key, nil)
	var conditions []skiff.Condition
	if w.kind.condition != nil {
		conditions = append(conditions, w.kind.condition(w.key))
	}
	if token != "" {
		conditions = append(conditions, skiff.WithToken(token))
	}
	return db.WriteIf(ctx, &b, conditions...)
}

func (tr *tokenHistory) begin(context.Context) error { return nil }

func (tr *tokenHistory) client(cl *client) (step func()) { return func() { tr.step(cl) } }

func (tr *tokenHistory) step(cl *client) {
	w := &trackedWrite{kind: &writeKinds[cl.rnd.IntN(len(writeKinds))]}
	tr.mu.Lock()
	tr.writes = append(tr.writes, w)
	w.key = tr.key(fmt.Sprintf("%d.", len(tr.writes)))
	tr.mu.Unlock()

	ctx, cancel := cl.opContext()
	defer cancel()
	if cl.rnd.IntN(2) == 0 {
		ctx, cancel = context.WithTimeout(ctx, time.Duration(cl.rnd.IntN(5000))*time.Microsecond)
		defer cancel()
	}
	db := cl.db()
	version, err := w.write(ctx, db, "")
	tr.record(w, "write", version, err)

	switch {
	case w.token == "":
	case cl.rnd.IntN(3) == 0:
		tr.writeNext(cl, db, w)
	default:
		tr.ask(cl, w)
	}
}

// writeNext makes another write through the handle of w, sometimes in another of its sessions.
func (tr *tokenHistory) writeNext(cl *client, db *skiff.DB, w *trackedWrite) {
	ctx, cancel := cl.opContext()
	defer cancel()
	if cl.rnd.IntN(2) == 0 {
		db = db.InBackground()
	}

	var b leveldb.Batch
	b.Put(tr.key("next."), nil)
	if version, err := db.WriteIf(ctx, &b); tr.wrote(err) == applied {
		w.next = version
	}
}

// record records a result, or the write's token if the outcome is unknown.
func (tr *tokenHistory) record(w *trackedWrite, question string, version uint64, err error) {
	a := writeAnswer{tr.wrote(err), errors.Is(err, skiff.ErrConflict), version}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if a.outcome != unknown {
		w.answers = append(w.answers, a)
		return
	}

	var e *skiff.Error
	if !errors.As(err, &e) || e.Token == "" || w.token != "" && w.token != e.Token {
		tr.failf("%s: no token for what had %q: %v", question, w.token, err)
		return
	}
	if w.token == "" {
		w.token = e.Token
	}
}

// ask starts two concurrent lookups of a write's outcome, in half of the calls. Sometimes it also
// tries a forged token.
func (tr *tokenHistory) ask(cl *client, w *trackedWrite) {
	var asking sync.WaitGroup
	defer asking.Wait()
	if cl.rnd.IntN(4) == 0 {
		db := cl.anyDB()
		ctx, cancel := cl.opContext()
		asking.Go(func() {
			defer cancel()
			tr.forge(ctx, db, w.token)
		})
	}

	for range 2 * cl.rnd.IntN(2) {
		db, repeat := cl.anyDB(), w.kind.repeatable && cl.rnd.IntN(2) == 0
		ctx, cancel := cl.opContext()
		asking.Go(func() {
			defer cancel()
			tr.resolve(ctx, db, w, repeat)
		})
	}
}

// resolve resolves a write's token, or repeats the write with the token if repeat is set.
func (tr *tokenHistory) resolve(ctx context.Context, db *skiff.DB, w *trackedWrite, repeat bool) {
	if repeat {
		version, err := w.write(ctx, db, w.token)
		tr.record(w, "repeat", version, err)
		return
	}
	version, err := db.Resolve(ctx, w.token)
	tr.record(w, "resolve", version, err)
}

// forge alters token to name the session's next write, and tries to resolve it. If the cluster
// accepted the forged token, it would cancel that write.
func (tr *tokenHistory) forge(ctx context.Context, db *skiff.DB, token skiff.Token) {
	parts := strings.Split(string(token), "-") // cluster, session, number, proof
	number, err := strconv.ParseUint(parts[2], 10, 64)
	if err != nil {
		tr.failf("the token %q has no number: %v", token, err)
		return
	}

	parts[2] = strconv.FormatUint(number+1, 10)
	if _, err := db.Resolve(ctx, skiff.Token(strings.Join(parts, "-"))); tr.wrote(err) != unknown {
		tr.failf("the token %q, changed to name the next write, tells the outcome of that: %v", token, err)
	}
}

// check resolves each token once more through each member. It compares the results with each other
// and with the stored keys.
func (tr *tokenHistory) check(ctx context.Context) {
	tr.t.Helper()
	tr.everywhere(func(_ int, db *skiff.DB) {
		for some := range slices.Chunk(tr.writes, 50) {
			var asking sync.WaitGroup
			for _, w := range some {
				if w.token != "" {
					asking.Go(func() { tr.resolve(ctx, db, w, false) })
				}
			}
			asking.Wait()
		}
	})

	tr.everywhere(func(node int, db *skiff.DB) {
		there, err := tr.read(ctx, db)
		if err != nil {
			tr.failf("node %d: %v", node, err)
			return
		}
		for _, w := range tr.writes {
			if wrong := w.validate(there[string(w.key)]); wrong != "" {
				tr.failf("node %d: %s of %s, token %q: %s", node, w.kind.name, w.key, w.token, wrong)
			}
		}
	})
}

// read returns the versions of all keys, by the write that they belong to. The clients must have
// stopped.
func (tr *tokenHistory) read(ctx context.Context, db *skiff.DB) (there map[string][]uint64, err error) {
	there = map[string][]uint64{}
	stale := db.WithConsistency(skiff.StaleReads)
	it := db.WithContext(ctx).NewIterator(util.BytesPrefix(tr.key("")), nil)
	defer it.Release()
	for it.Next() {
		_, version, err := stale.GetVersioned(ctx, it.Key())
		if err != nil {
			return nil, fmt.Errorf("%s: %w", it.Key(), err)
		}
		end := bytes.IndexByte(it.Key(), '.') + 1
		there[string(it.Key()[:end])] = append(there[string(it.Key()[:end])], version)
	}
	return there, it.Error()
}

// validate compares a write's results with each other and with the versions of its stored keys. It
// returns the anomaly, or "".
func (w *trackedWrite) validate(versions []uint64) string {
	for _, a := range w.answers {
		switch first := w.answers[0]; {
		case a.outcome != first.outcome || a.rejected != first.rejected:
			return fmt.Sprintf("not all answers are the same: %v", w.answers)
		case a.outcome == applied && w.kind.never:
			return "a client was told that it was applied, want a rejection: its condition cannot hold"
		case a.outcome == notApplied && len(versions) > 0:
			return fmt.Sprintf("a client was told that it was not applied: got stored versions %d, want none", versions)
		case a.outcome == applied && len(versions) != 1:
			return fmt.Sprintf("a client was told that it was applied: got stored versions %d, want exactly one",
				versions)
		case a.outcome == applied && a.version != 0 && a.version != versions[0]:
			return fmt.Sprintf("it has version %d, want %d, which a client was told", versions[0], a.version)
		}
	}

	if w.next != 0 && len(versions) == 1 && versions[0] >= w.next {
		return fmt.Sprintf("it has version %d, and has overtaken its writer's next write, of version %d",
			versions[0], w.next)
	}
	if len(versions) > 1 {
		return fmt.Sprintf("got stored versions %d, want at most one", versions)
	}
	return "" // without a result there is nothing to compare
}
