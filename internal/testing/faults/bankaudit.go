package faults

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// accounts returns the key range of the accounts. books returns the range of accounts and receipts.
func (b *bank) accounts() *util.Range { return util.BytesPrefix(b.key(accountPrefix)) }
func (b *bank) books() *util.Range    { return util.BytesPrefix(b.key("")) }

// books is the result of an audit: the account balances after undoing the transfer of each receipt
// that was read.
type books struct {
	balances [bankAccounts]int
	receipts int
	keys     int // number of accounts and receipts read
}

// readBooks reads accounts, and receipts if they are in the iterator's range. It releases the
// iterator.
func (b *bank) readBooks(it iterator.Iterator) (read books, err error) {
	defer it.Release()
	for ; it.Next(); read.keys++ {
		name := strings.TrimPrefix(string(it.Key()), b.prefix)
		if n, ok := strings.CutPrefix(name, accountPrefix); ok {
			read.balances[atoi(n)] += atoi(string(it.Value()))
			continue
		}

		var tr transfer
		if _, err := fmt.Sscan(string(it.Value()), &tr.from, &tr.to, &tr.amount); err != nil {
			b.failf("receipt %s: %q: %v", it.Key(), it.Value(), err)
			continue
		}
		read.receipts++
		read.balances[tr.from] += tr.amount
		read.balances[tr.to] -= tr.amount
	}
	return read, it.Error()
}

// validate returns an error if the total differs from the initial total. If complete is set, all
// receipts were read and undone, so each account must also have its initial balance.
func (b books) validate(complete bool) error {
	sum := 0
	for i, n := range b.balances {
		sum += n
		if complete && n != bankMoney {
			return fmt.Errorf("account %d had %d by its receipts, and not %d", i, n, bankMoney)
		}
	}
	if sum != bankAccounts*bankMoney {
		return fmt.Errorf("there is %d in %v, and there was %d", sum, b.balances, bankAccounts*bankMoney)
	}
	return nil
}

// maxReceipts is the number of receipts at which audits stop reading them.
const maxReceipts = 1000

// audit reads all accounts on a random node, once for each entry of audits. Stale reads are fast,
// so it repeats them, which raises the chance of catching a partially applied transfer.
func (b *bank) audit(cl *client) {
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()

	db, times := cl.anyDB().WithContext(ctx), 1
	stale := cl.rnd.IntN(2) == 0
	if stale {
		db, times = db.WithConsistency(skiff.StaleReads), 30
	}

	b.mu.Lock()
	complete := len(b.receipts) < maxReceipts && cl.rnd.IntN(2) == 0
	b.mu.Unlock()
	if complete {
		times = 1
	}

	for _, a := range slices.Repeat(audits, times) {
		read, err := a.look(b, ctx, db, complete)
		if !b.answered(err) {
			return
		}
		if stale && read.keys == 0 {
			continue // the state is older than the accounts
		}
		if wrong := read.validate(complete); wrong != nil {
			b.failf("%s, stale: %t: %v", a.name, stale, wrong)
		}
	}
}

// audits are the ways to read all accounts, and optionally all receipts, from one snapshot.
var audits = []struct {
	name string
	look func(b *bank, ctx context.Context, db *skiff.DB, complete bool) (books, error)
}{
	// It is first because it is the fastest: on a slow network, an audit runs out of time.
	{"get many", func(b *bank, ctx context.Context, db *skiff.DB, complete bool) (books, error) {
		if complete { // only a scan finds the receipts
			return b.scan(plainReader{db}, complete)
		}
		return b.getMany(ctx, db)
	}},
	{"view", func(b *bank, ctx context.Context, db *skiff.DB, complete bool) (read books, err error) {
		err = db.View(ctx, func(tx *skiff.Tx) error { read, err = b.compare(tx, complete); return err })
		return read, err
	}},
	{"snapshot", func(b *bank, _ context.Context, db *skiff.DB, complete bool) (books, error) {
		s, err := db.GetSnapshot()
		if err != nil {
			return books{}, err
		}
		defer s.Release()
		return b.compare(plainReader{s}, complete)
	}},
	{"transaction", func(b *bank, _ context.Context, db *skiff.DB, complete bool) (books, error) {
		tr, err := db.OpenTransaction()
		if err != nil {
			return books{}, err
		}
		defer tr.Discard()
		return b.compare(plainReader{tr}, complete)
	}},
	{"iterator", func(b *bank, _ context.Context, db *skiff.DB, complete bool) (books, error) {
		return b.scan(plainReader{db}, complete)
	}},
}

// getMany reads all accounts with one call of GetMany.
func (b *bank) getMany(ctx context.Context, db *skiff.DB) (read books, err error) {
	keys := make([][]byte, bankAccounts)
	for i := range keys {
		keys[i] = b.account(i)
	}
	values, err := db.GetMany(ctx, keys...)
	for i, value := range values {
		if value != nil {
			read.balances[i] = atoi(string(value))
			read.keys++
		}
	}
	return read, err
}

// scan reads all accounts with one iterator, and also all receipts if complete is set.
func (b *bank) scan(r keyReader, complete bool) (books, error) {
	if complete {
		return b.readBooks(r.NewIterator(b.books()))
	}
	return b.readBooks(r.NewIterator(b.accounts()))
}

// compare reads the accounts of one snapshot both with an iterator and with Get, and compares the
// values.
func (b *bank) compare(r keyReader, complete bool) (books, error) {
	read, err := b.scan(r, false)
	if err != nil {
		return books{}, err
	}

	for i := range bankAccounts {
		n, err := balance(r.Get(b.account(i)))
		if err != nil {
			return books{}, err
		}
		if n != read.balances[i] {
			b.failf("account %d has %d, and in an iterator of the same snapshot %d", i, n, read.balances[i])
		}
	}

	if complete {
		return b.scan(r, true)
	}
	return read, nil
}

// check compares the receipts on each member with the outcomes of the transfers, and runs all
// audits.
func (b *bank) check(ctx context.Context) {
	b.t.Helper()
	b.everywhere(func(node int, db *skiff.DB) {
		db = db.WithContext(ctx)
		there := map[string]bool{}
		it := db.NewIterator(util.BytesPrefix(b.key(receiptPrefix)), nil)
		defer it.Release()
		for it.Next() {
			there[string(it.Key())] = true
		}
		if err := it.Error(); err != nil {
			b.failf("node %d: receipts: %v", node, err)
			return
		}

		for _, wrong := range checkKept(b.receipts, there) {
			b.failf("node %d: %s", node, wrong)
		}

		for _, a := range audits {
			read, err := a.look(b, ctx, db, true)
			if err == nil {
				err = read.validate(true)
			}
			if err != nil {
				b.failf("node %d, %s: %v", node, a.name, err)
			}
		}
	})
}

// checkKept compares the outcomes of keys that were written once with the keys that exist. All
// acknowledged keys must exist, and none whose write was not applied.
func checkKept(written map[string]outcome, there map[string]bool) (wrong []string) {
	for key, o := range written {
		switch {
		case o == applied && !there[key]:
			wrong = append(wrong, fmt.Sprintf("%s was acknowledged, and is lost", key))
		case o == notApplied && there[key]:
			wrong = append(wrong, fmt.Sprintf("%s is there, and was not applied, as its writer was told", key))
		}
	}
	for key := range there {
		if _, known := written[key]; !known {
			wrong = append(wrong, fmt.Sprintf("%s is there, and nobody wrote it", key))
		}
	}
	return wrong
}
