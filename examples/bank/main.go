// Command bank transfers money between accounts through all nodes of a cluster concurrently, while
// an auditor on each node checks that the sum never changes:
//
//	bank -accounts 10 -tellers 2 -transfers 100
//
// The accounts are a table. Each transfer is a transaction (DB.Update), and each audit scans one
// snapshot (Table.Scan).
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

func main() {
	var b bank
	flag.IntVar(&b.accounts, "accounts", 10, "number of accounts, at least 2")
	flag.IntVar(&b.tellers, "tellers", 2, "number of tellers on each node")
	flag.IntVar(&b.transfers, "transfers", 100, "transfers that each teller tries")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := onThreeNodes(ctx, func(dbs []*skiff.DB) error { return b.run(ctx, os.Stdout, dbs) })
	if err != nil {
		fmt.Fprintln(os.Stderr, "bank:", err)
		os.Exit(1)
	}
}

type bank struct {
	accounts, tellers, transfers int
	done, refused, audits        atomic.Int64
}

// deposit is the initial balance of each account.
const deposit = 100

var errFunds = errors.New("insufficient funds")

// accounts maps account numbers to balances.
func accounts(db *skiff.DB) *table.Table[int, int] { return table.New[int, int](db, "accounts/") }

func (b *bank) run(ctx context.Context, out io.Writer, dbs []*skiff.DB) error {
	if b.accounts < 2 {
		return fmt.Errorf("%d accounts: transfers need at least 2", b.accounts)
	}

	if err := b.open(ctx, dbs[0]); err != nil {
		return err
	}
	if err := b.work(ctx, dbs); err != nil {
		return err
	}

	fmt.Fprintf(out, "%d transfers done, %d refused\n", b.done.Load(), b.refused.Load())
	for i, db := range dbs {
		total, err := sum(ctx, db)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "node %d: the accounts sum to %d\n", i, total)
	}
	return nil
}

// open writes all accounts in one transaction, so an auditor sees either none of them or all.
func (b *bank) open(ctx context.Context, db *skiff.DB) error {
	return db.Update(ctx, func(tx *skiff.Tx) (err error) {
		for i := 0; i < b.accounts && err == nil; i++ {
			err = accounts(db).WithTx(tx).Put(i, deposit)
		}
		return err
	})
}

// work runs the tellers, and the auditors until all tellers have finished.
func (b *bank) work(ctx context.Context, dbs []*skiff.DB) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	check := func(err error) {
		if err != nil {
			cancel(err) // stops all others
		}
	}

	var tellers, auditors sync.WaitGroup
	closed := make(chan struct{})
	for _, db := range dbs {
		for range b.tellers {
			tellers.Go(func() { check(b.tell(ctx, db)) })
		}
		auditors.Go(func() { check(b.audit(ctx, db, closed)) })
	}

	tellers.Wait()
	close(closed)
	auditors.Wait()
	return context.Cause(ctx)
}

// tell transfers random amounts between random accounts. A transfer with unknown outcome
// (skiff.ErrUnknownOutcome) must not simply be repeated; skiff.DB.Resolve returns the
// result of such a write.
func (b *bank) tell(ctx context.Context, db *skiff.DB) error {
	for range b.transfers {
		from := rand.IntN(b.accounts)
		to := (from + 1 + rand.IntN(b.accounts-1)) % b.accounts
		switch err := transfer(ctx, db, from, to, 1+rand.IntN(deposit)); {
		case errors.Is(err, errFunds):
			b.refused.Add(1)
		case err != nil:
			return err
		default:
			b.done.Add(1)
		}
	}
	return nil
}

// transfer moves an amount between two accounts, if the first account has enough. If another
// transfer changes either account concurrently, Update retries: it calls the function again, with
// the new balances. If the function returns an error, Update returns it and writes nothing.
func transfer(ctx context.Context, db *skiff.DB, from, to, amount int) error {
	return db.Update(ctx, func(tx *skiff.Tx) error {
		balances := accounts(db).WithTx(tx)
		have, err := balances.Get(from)
		if err != nil {
			return err
		}
		if have < amount {
			return errFunds
		}

		if err := balances.Put(from, have-amount); err != nil {
			return err
		}

		other, err := balances.Get(to) // sees the Put above, in case both are the same account
		if err != nil {
			return err
		}
		return balances.Put(to, other+amount)
	})
}

// audit checks the sum repeatedly until the tellers have finished, and once more after that.
func (b *bank) audit(ctx context.Context, db *skiff.DB, closed <-chan struct{}) error {
	for open := true; open; {
		select {
		case <-closed:
			open = false
		default:
		}

		total, err := sum(ctx, db)
		if err != nil {
			return err
		}
		if want := b.accounts * deposit; total != want {
			return fmt.Errorf("the accounts sum to %d, want %d", total, want)
		}
		b.audits.Add(1)
	}
	return nil
}

// sum adds up all accounts in one snapshot of the database, which contains each running transfer
// either completely or not at all.
func sum(ctx context.Context, db *skiff.DB) (total int, err error) {
	for row, err := range accounts(db).Scan(ctx, table.Range[int]{}) {
		if err != nil {
			return 0, err
		}
		if row.Value < 0 {
			return 0, fmt.Errorf("account %d has a balance of %d", row.Key, row.Value)
		}
		total += row.Value
	}
	return total, nil
}

// onThreeNodes calls do with the databases of three nodes. They run in this process and in memory,
// so that the program needs no setup. See examples/embed for a node that stores its data on disk.
func onThreeNodes(ctx context.Context, do func(dbs []*skiff.DB) error) error {
	dir, err := os.MkdirTemp("", "skiff")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	var addresses []string
	for i := range 3 {
		addresses = append(addresses, fmt.Sprintf("/unix%s/n%d.sock", dir, i))
	}

	var dbs []*skiff.DB
	for i, address := range addresses {
		peers := slices.Concat(addresses[:i], addresses[i+1:])
		node, err := skiff.New(address, skiff.Options{InMemory: true, Peers: peers})
		if err != nil {
			return err
		}
		if err := node.Start(ctx); err != nil {
			return err
		}
		defer func() { _ = node.Stop(context.WithoutCancel(ctx)) }() // in memory, so there is nothing to lose
		dbs = append(dbs, node.DB())
	}

	return do(dbs)
}
