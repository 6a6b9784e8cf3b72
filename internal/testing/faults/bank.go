package faults

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// Bank is a workload whose clients transfer money between accounts. Each transfer also writes a
// receipt.
//
// Audits read all accounts on any node, through each kind of read view, including stale views. The
// total must never change, and the balances must agree with the receipts. At the end, each
// acknowledged transfer must have a receipt, and each transfer reported as not applied must not.
var Bank = Workload{"bank", func(s *scope) work {
	return &bank{scope: s, receipts: map[string]outcome{}}
}}

const (
	bankAccounts = 8
	bankMoney    = 10 // initial balance of each account
)

// bank holds the expected receipts. An account with a balance of 0 has no key.
type bank struct {
	*scope
	receipts  map[string]outcome // outcome of each transfer, by the receipt's key
	transfers int
}

const accountPrefix, receiptPrefix = "account-", "receipt-"

func (b *bank) account(i int) []byte { return b.key(accountPrefix + strconv.Itoa(i)) }

// begin writes the initial balances.
func (b *bank) begin(ctx context.Context) error {
	var money leveldb.Batch
	for i := range bankAccounts {
		money.Put(b.account(i), fmt.Append(nil, bankMoney))
	}
	return b.nodes.Client().WithContext(ctx).Write(&money, nil)
}

func (b *bank) client(cl *client) (step func()) {
	return func() {
		if cl.rnd.IntN(6) > 0 {
			b.transfer(cl)
		} else {
			b.audit(cl)
		}
	}
}

// transfer tries to move money, and records the outcome.
func (b *bank) transfer(cl *client) {
	ctx, cancel := cl.opContext()
	defer cancel()
	b.mu.Lock()
	b.transfers++
	tr := transfer{b: b, receipt: b.key(fmt.Sprintf("%s%d", receiptPrefix, b.transfers))}
	b.mu.Unlock()
	p := cl.rnd.Perm(bankAccounts)
	tr.from, tr.to, tr.amount = p[0], p[1], 1+cl.rnd.IntN(2*bankMoney)

	var err error
	switch db := cl.db(); cl.rnd.IntN(4) {
	case 0:
		err = tr.inTransaction(db.WithContext(ctx))
	case 1:
		err = cl.update(ctx, db, tr.level)
	default:
		err = cl.update(ctx, db, tr.move)
	}
	o := notApplied
	switch {
	case errors.Is(err, errNoMoney):
	case errors.Is(err, errRefused):
		b.answered(err)
	default:
		o = b.committed(err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.receipts[string(tr.receipt)] = o
}

// errRefused means that a transfer was not attempted: a read failed, or the balance was too low.
var errRefused = errors.New("refused by the bank")

func refused(err error) error { return fmt.Errorf("%w: %w", errRefused, err) }

var errNoMoney = errors.New("not enough money")

type transfer struct {
	b                *bank
	from, to, amount int
	receipt          []byte
}

// move performs the transfer. It reads only the two accounts involved.
func (tr *transfer) move(tx keyTx) error {
	from, err := balance(tx.Get(tr.b.account(tr.from)))
	if err != nil {
		return refused(err)
	}
	to, err := balance(tx.Get(tr.b.account(tr.to)))
	if err != nil {
		return refused(err)
	}
	return tr.write(tx, from, to)
}

// level moves money from the richest account to the poorest. It finds both by a range scan, without
// point reads.
func (tr *transfer) level(tx keyTx) error {
	read, err := tr.b.scan(tx, false)
	if err != nil {
		return refused(err)
	}
	balances := read.balances
	tr.from, tr.to = 0, 0
	for i, n := range balances {
		if n > balances[tr.from] {
			tr.from = i
		}
		if n < balances[tr.to] {
			tr.to = i
		}
	}
	if tr.from == tr.to {
		return refused(errNoMoney)
	}
	return tr.write(tx, balances[tr.from], balances[tr.to])
}

func (tr *transfer) write(tx keyTx, from, to int) error {
	if from < tr.amount {
		return refused(errNoMoney)
	}
	return errors.Join(
		setBalance(tx, tr.b.account(tr.from), from-tr.amount),
		setBalance(tx, tr.b.account(tr.to), to+tr.amount),
		tx.Put(tr.receipt, fmt.Append(nil, tr.from, tr.to, tr.amount)),
	)
}

func (tr *transfer) inTransaction(db *skiff.DB) error {
	tx, err := db.OpenTransaction()
	if err != nil {
		return refused(err)
	}
	defer tx.Discard()
	if err := tr.move(plainTx{plainReader{tx}, tx}); err != nil {
		return err
	}
	return tx.Commit()
}

func balance(value []byte, err error) (int, error) {
	if err == leveldb.ErrNotFound {
		return 0, nil
	}
	return atoi(string(value)), err
}

func setBalance(tx keyTx, account []byte, balance int) error {
	if balance == 0 {
		return tx.Delete(account)
	}
	return tx.Put(account, fmt.Append(nil, balance))
}
