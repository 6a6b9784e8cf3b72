package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// Registers is a workload whose clients read, put, delete and compare-and-swap a few keys, directly
// and as the rows of a table. The history of each key must be linearizable.
var Registers = Workload{"registers", func(s *scope) work {
	return &registers{scope: s, versions: map[string]uint64{}}
}}

const (
	registersInUse = 4
	// registerSteps is the number of steps after which new keys are used. Writes with unknown
	// outcomes stay pending, and make a long history slow to check.
	registerSteps = 2000

	// Client IDs in the history. A write with an unknown outcome is modeled as an operation that
	// never returns, so the client then continues with its ID increased by anotherClient. The final
	// reads use IDs from finalReader up.
	anotherClient = 1000
	finalReader   = 500
)

// registers holds the history of all clients.
type registers struct {
	*scope
	taken    int // number of steps so far
	ops      []porcupine.Operation
	versions map[string]uint64 // version by value; no value is written twice
}

func (r *registers) begin(context.Context) error { return nil }

func (r *registers) register(key int) []byte { return r.key(fmt.Sprint(key)) }

func (r *registers) client(c *client) (step func()) {
	cl := &registerClient{client: c, r: r, as: c.id, seen: map[int]versioned{}}
	return cl.step
}

func (r *registers) draw(cl *client) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.taken++
	return r.taken/registerSteps*registersInUse + cl.rnd.IntN(registersInUse)
}

func (r *registers) record(op porcupine.Operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops = append(r.ops, op)
}

// checkVersion checks that a value always has the same version.
func (r *registers) checkVersion(value string, version uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := r.versions[value]
	if known != 0 && known != version || (value == "") != (version == 0) {
		r.failf("%q has version %d, and had %d", value, version, known)
	}
	if value != "" {
		r.versions[value] = version
	}
}

// registerClient reads and writes at random.
type registerClient struct {
	*client
	r      *registers
	as     int               // client ID in the history; see anotherClient
	writes int               // number of writes so far
	seen   map[int]versioned // the last value it observed, by key
}

// versioned is a value and its version; an absent key has "" and 0.
type versioned struct {
	value   string
	version uint64
}

func (cl *registerClient) step() {
	key := cl.r.draw(cl.client)
	ctx, cancel := cl.opContext()
	defer cancel()
	db := cl.db().WithContext(ctx)

	switch p := cl.rnd.IntN(100); {
	case p < 15:
		cl.get(cl.maybeLease(db), key)
	case p < 32:
		cl.getVersioned(ctx, cl.maybeLease(db), key)
	case p < 40:
		cl.readValue(ctx, cl.maybeLease(db), key)
	case p < 50:
		cl.readPresence(ctx, cl.maybeLease(db), key)
	case p < 68:
		cl.put(ctx, db, key)
	case p < 78:
		cl.delete(ctx, db, key)
	default:
		cl.swap(ctx, db, key)
	}

	if cl.rnd.IntN(3) == 0 {
		cl.readElsewhere(key)
	}
}

// usesTable decides at random whether a write goes through a table.
func (cl *registerClient) usesTable() bool { return cl.rnd.IntN(4) == 0 }

func (cl *registerClient) put(ctx context.Context, db *skiff.DB, key int) {
	name, value := cl.r.register(key), cl.next()
	cl.write(registerInput{key: key, value: value}, func() error {
		if cl.usesTable() {
			return rawTable(db).Put(ctx, name, []byte(value))
		}
		return db.Put(name, []byte(value), nil)
	})
}

func (cl *registerClient) delete(ctx context.Context, db *skiff.DB, key int) {
	name := cl.r.register(key)
	cl.write(registerInput{key: key}, func() error {
		if cl.usesTable() {
			return rawTable(db).Delete(ctx, name)
		}
		return db.Delete(name, nil)
	})
}

// next returns a value that was never written.
func (cl *registerClient) next() string {
	cl.writes++
	return fmt.Sprintf("%d.%d", cl.id, cl.writes)
}

func (cl *registerClient) get(db *skiff.DB, key int) {
	call := cl.r.now()
	value, err := db.Get(cl.r.register(key), nil)
	cl.r.recordRead(cl.as, key, call, string(value), err)
}

// recordRead records the result of a read. Failed reads are not part of the history.
func (r *registers) recordRead(client, key int, call int64, value string, err error) {
	if !r.answered(err) {
		return
	}
	r.record(porcupine.Operation{
		ClientId: client,
		Call:     call,
		Return:   r.now(),
		Input:    registerInput{action: readRegister, key: key},
		Output:   registerOutput{value: value},
	})
}

// getVersioned is like get, and also checks the version.
func (cl *registerClient) getVersioned(ctx context.Context, db *skiff.DB, key int) {
	call := cl.r.now()
	value, version, err := db.GetVersioned(ctx, cl.r.register(key))
	cl.r.recordRead(cl.as, key, call, string(value), err)
	if err == nil || err == leveldb.ErrNotFound {
		cl.seen[key] = versioned{string(value), version}
		cl.r.checkVersion(string(value), version)
	}
}

// swap writes the key on condition that it is unchanged since the client last observed it, which
// may be long ago.
func (cl *registerClient) swap(ctx context.Context, db *skiff.DB, key int) {
	seen, name, value := cl.seen[key], cl.r.register(key), cl.next()
	var version uint64
	swapped := cl.write(registerInput{action: swapRegister, key: key, expect: seen.value, value: value},
		func() (err error) {
			switch {
			case cl.usesTable():
				version, err = rawTable(db).CompareAndSwap(ctx, name, seen.version, []byte(value))
			case seen.version == 0 && cl.rnd.IntN(2) == 0:
				version, err = db.PutIfAbsent(ctx, name, []byte(value))
			case seen.version != 0 && cl.rnd.IntN(2) == 0:
				var b leveldb.Batch
				b.Put(name, []byte(value))
				version, err = db.WriteIf(ctx, &b, skiff.IfValue(name, []byte(seen.value)))
			default:
				version, err = db.CompareAndSwap(ctx, name, seen.version, []byte(value))
			}
			return err
		})

	if swapped {
		cl.r.checkVersion(value, version)
		cl.seen[key] = versioned{value, version}
	} else {
		delete(cl.seen, key) // the same condition would fail again
	}
}

// write makes and records a write, and reports whether it was applied.
func (cl *registerClient) write(in registerInput, do func() error) bool {
	call := cl.r.now()
	err := do()
	o := cl.r.wrote(err)
	cl.recordWrite(in, call, o, err)
	return o == applied
}

// recordWrite records the result of a write. A write that was certainly not applied is omitted,
// except for a swap with a conflict, which shows that the condition did not hold.
func (cl *registerClient) recordWrite(in registerInput, call int64, o outcome, err error) {
	op := porcupine.Operation{ClientId: cl.as, Input: in, Call: call}
	switch {
	case o == applied:
		op.Return, op.Output = cl.r.now(), registerOutput{swapped: true}
		cl.r.record(op)
	case o == unknown:
		op.Output = registerOutput{unknown: true}
		cl.r.record(op)
		cl.as += anotherClient
	case in.action == swapRegister && errors.Is(err, skiff.ErrConflict):
		op.Return, op.Output = cl.r.now(), registerOutput{}
		cl.r.record(op)
	}
}

// check reads each key once more through each member, and then checks that the history is
// linearizable. These reads reveal a lost write.
func (r *registers) check(ctx context.Context) {
	r.t.Helper()
	r.everywhere(func(node int, db *skiff.DB) {
		for key := range (r.taken/registerSteps + 1) * registersInUse {
			call := r.now()
			value, err := db.WithContext(ctx).Get(r.register(key), nil)
			r.recordRead(finalReader+node, key, call, string(value), err)
			if err != nil && err != leveldb.ErrNotFound {
				r.failf("node %d: %s cannot be read: %v", node, r.register(key), err)
			}
		}
	})

	result, info := checkRegisters(r.ops, r.now())
	if result == porcupine.Ok {
		return
	}
	r.failf("not linearizable (%s), see %s", result, visualize(info))
}

// visualize writes a history to an HTML file, and returns its path.
func visualize(info porcupine.LinearizationInfo) string {
	// Not in t.TempDir, which is deleted when the test ends.
	f, err := os.CreateTemp("", "skiff-history-*.html")
	if err != nil {
		return err.Error()
	}
	defer f.Close() //nolint:errcheck // it is not data
	if err := porcupine.Visualize(registerModel, info, f); err != nil {
		return err.Error()
	}
	return filepath.ToSlash(f.Name())
}

// checkRegisters checks that a history is linearizable. An operation that never returned may take
// effect at any time after its call, or never. It is given the return time end: taking effect after
// all reads is equivalent to never taking effect.
func checkRegisters(ops []porcupine.Operation, end int64) (porcupine.CheckResult, porcupine.LinearizationInfo) {
	for i := range ops {
		if ops[i].Return == 0 {
			ops[i].Return = end
		}
	}
	return porcupine.CheckOperationsVerbose(registerModel, ops, time.Minute)
}
