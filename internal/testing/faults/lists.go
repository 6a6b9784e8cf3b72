package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// Lists is a workload of short transactions that read lists and append to them. The history must be
// strictly serializable: one serial order of the applied transactions, consistent with real time,
// must explain all reads, including those in failed transactions.
var Lists = Workload{"lists", func(s *scope) work {
	return &lists{scope: s, length: map[int]int{}}
}}

const (
	listsInUse  = 5
	listAppends = 40 // maximum per list, because long lists are slow to read
)

// lists holds the history of transactions. A list is either the value of one key, or a range of
// keys.
type lists struct {
	*scope

	txns   []listTxn
	inUse  [listsInUse]int
	length map[int]int // upper bound, by list
	count  int         // number of lists; they are numbered from 1
	number int         // the last number appended to any list
}

func (l *lists) begin(context.Context) error { return nil }

func (l *lists) client(cl *client) (step func()) { return func() { l.step(cl) } }

// draw chooses a list, and a number to append, or 0 for a read.
func (l *lists) draw(rnd *rand.Rand) listOp {
	l.mu.Lock()
	defer l.mu.Unlock()
	slot := &l.inUse[rnd.IntN(listsInUse)]
	if l.length[*slot] == 0 || l.length[*slot] == listAppends {
		l.count++
		*slot = l.count
		l.length[*slot] = 1
	}

	if rnd.IntN(2) == 0 {
		return listOp{list: *slot}
	}
	l.number++
	l.length[*slot]++
	return listOp{list: *slot, number: l.number}
}

func (l *lists) step(cl *client) {
	plan := make([]listOp, 1+cl.rnd.IntN(4))
	for i := range plan {
		plan[i] = l.draw(cl.rnd)
	}
	lone := slices.IndexFunc(plan, func(op listOp) bool { return op.number != 0 && madeByAppend(op.list) })
	if lone >= 0 {
		plan = plan[lone : lone+1]
	}

	a, db := l.attempt(plan...), cl.db()
	if a.stale = cl.rnd.IntN(8) == 0; a.stale {
		db = db.WithConsistency(skiff.StaleReads)
	}

	ctx, cancel := cl.opContext()
	defer cancel()
	switch {
	case lone >= 0:
		a.end(writing, a.append(ctx, db))
	case cl.rnd.IntN(3) == 0:
		a.end(a.transaction(db.WithContext(ctx)))
	case !a.writes():
		a.end(reading, db.View(ctx, func(tx *skiff.Tx) error { return a.run(tx) }))
	default:
		a.end(transacting, cl.update(ctx, db, a.run))
	}
}

// listAttempt is a transaction, which may be retried.
type listAttempt struct {
	l     *lists
	plan  []listOp
	stale bool // uses stale reads
	call  int64
	again int64    // earliest logical time at which the next run can start
	done  []listOp // steps of the current run
	err   error    // of the last run
}

func (l *lists) attempt(plan ...listOp) *listAttempt {
	return &listAttempt{l: l, plan: plan, again: l.now()}
}

// run executes the planned steps.
func (a *listAttempt) run(tx keyTx) (err error) {
	a.record(notApplied) // the previous run had a conflict
	a.done, a.call = nil, a.again
	defer func() { a.again, a.err = a.l.now(), err }()

	for _, op := range a.plan {
		if op.number == 0 {
			op.read, err = a.l.readList(tx, op.list)
		} else {
			err = a.l.append(tx, op)
		}
		if err != nil {
			return err
		}
		a.done = append(a.done, op)
	}
	return nil
}

// transaction runs the attempt with OpenTransaction. It returns the error, and the class of the
// operation that produced it.
func (a *listAttempt) transaction(db *skiff.DB) (class, error) {
	tr, err := db.OpenTransaction()
	if err != nil {
		return reading, err
	}
	defer tr.Discard()
	if err := a.run(plainTx{plainReader{tr}, tr}); err != nil {
		return reading, err
	}
	return transacting, tr.Commit()
}

func (a *listAttempt) append(ctx context.Context, db *skiff.DB) error {
	a.done, a.call = a.plan, a.again
	op := a.plan[0]
	_, err := db.Append(ctx, a.l.list(op.list), []byte(strconv.Itoa(op.number)))
	return err
}

// end records the outcome of the attempt.
func (a *listAttempt) end(what class, err error) {
	if err != nil && err == a.err { // it failed before the commit
		what = reading
	}
	a.record(a.l.recordResult(what, err))
}

func (a *listAttempt) writes() bool { return len(listTxn{ops: a.plan}.appends()) > 0 }

// record adds the last run to the history. Even if the transaction failed, its reads must be
// consistent, so they are recorded as a transaction that was applied.
func (a *listAttempt) record(o outcome) {
	if len(a.done) == 0 {
		return
	}

	txn := listTxn{ops: a.done, outcome: o, call: a.call, end: a.l.now()}
	var reads []listOp
	own := txn.appends()
	for _, op := range a.done {
		if op.number == 0 && own[op.list] == nil {
			reads = append(reads, op)
		}
	}

	a.l.mu.Lock()
	defer a.l.mu.Unlock()
	if o != applied || len(own) == 0 {
		looked := listTxn{ops: reads, outcome: applied, call: txn.call, end: txn.end}
		if a.stale {
			looked.call = 0
		}
		a.l.txns = append(a.l.txns, looked)
	}
	if len(own) > 0 {
		a.l.txns = append(a.l.txns, txn)
	}
}

// A third of the lists have a single key. The others have a key for each number, and half of those
// are written by Append, outside of transactions.
func inOneKey(list int) bool     { return list%3 == 0 }
func madeByAppend(list int) bool { return list%3 == 1 }

func (l *lists) list(number int) []byte { return l.key(fmt.Sprintf("%d/", number)) }

func (l *lists) readList(tx keyTx, list int) (numbers []int, err error) {
	if !inOneKey(list) {
		it := tx.NewIterator(util.BytesPrefix(l.list(list)))
		defer it.Release()
		for it.Next() {
			numbers = append(numbers, atoi(string(it.Value())))
		}
		return numbers, it.Error()
	}

	value, err := l.get(tx, list)
	if err == leveldb.ErrNotFound {
		return nil, nil
	}
	for n := range strings.FieldsSeq(string(value)) {
		numbers = append(numbers, atoi(n))
	}
	return numbers, err
}

// get reads a list that has a single key. Every second list is read by GetMany.
func (l *lists) get(tx keyTx, list int) ([]byte, error) {
	if list%2 == 0 {
		return tx.Get(l.list(list))
	}
	values, err := tx.GetMany(l.list(list))
	if err != nil {
		return nil, err
	}
	return values[0], nil
}

// countKeys returns the length of a list that has a key for each number. Every second list is counted
// by a key iterator.
func (l *lists) countKeys(tx keyTx, list int) (length int, err error) {
	newIterator := tx.NewKeyIterator
	if list%2 == 0 {
		newIterator = tx.NewIterator
	}

	it := newIterator(util.BytesPrefix(l.list(list)))
	defer it.Release()
	for it.Next() {
		length++
	}
	return length, it.Error()
}

// append adds a number at the end of a list.
func (l *lists) append(tx keyTx, op listOp) error {
	key, value, err := l.pairToAppend(tx, op)
	if err != nil {
		return err
	}
	err = tx.Put(key, []byte(value))
	if err != nil {
		l.failf("append: %v", err)
	}
	return err
}

// pairToAppend reads a list, and returns the key and the value that add op's number to it.
func (l *lists) pairToAppend(tx keyTx, op listOp) (key []byte, value string, err error) {
	if inOneKey(op.list) {
		numbers, err := l.readList(tx, op.list)
		return l.list(op.list), strings.Trim(fmt.Sprint(append(numbers, op.number)), "[]"), err
	}
	length, err := l.countKeys(tx, op.list)
	return fmt.Appendf(l.list(op.list), "%06d", length), strconv.Itoa(op.number), err
}

// atoi parses a number. It returns -1, which no workload writes, if s is not a number.
func atoi(s string) int {
	n, err := strconv.Atoi(s)
	if err != nil {
		return -1
	}
	return n
}

// check reads all lists once more through each member, and then checks that the history is
// serializable.
func (l *lists) check(ctx context.Context) {
	l.t.Helper()
	l.everywhere(func(node int, db *skiff.DB) {
		all := make([]listOp, l.count)
		for i := range all {
			all[i].list = i + 1
		}
		a := l.attempt(all...)
		err := db.View(ctx, func(tx *skiff.Tx) error { return a.run(tx) })
		if err != nil {
			l.failf("node %d: lists cannot be read: %v", node, err)
		}
		a.end(reading, err)
	})

	for _, anomaly := range checkSerializable(l.txns) {
		l.failf("%s", anomaly)
	}
}
