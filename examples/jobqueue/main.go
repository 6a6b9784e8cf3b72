// Command jobqueue is a shop that confirms each order by mail, with package queue. Orders are placed
// and confirmed through all nodes of a cluster, and the first mail fails once:
//
//	jobqueue -orders 12
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/queue"
	"github.com/skiffdb/skiff/table"
)

func main() {
	orders := flag.Int("orders", 12, "number of orders")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := onThreeNodes(ctx, func(dbs []*skiff.DB) error { return run(ctx, os.Stdout, dbs, *orders) })
	if err != nil {
		fmt.Fprintln(os.Stderr, "jobqueue:", err)
		os.Exit(1)
	}
}

// timeout is the deadline of each request and each job.
const timeout = 10 * time.Second

type (
	order struct{ Confirmations int }
	mail  struct{ Order int }
)

type shop struct {
	db     *skiff.DB
	orders *table.Table[int, order]
	mails  *queue.Queue[mail]
}

func newShop(db *skiff.DB) shop {
	return shop{db: db, orders: table.New[int, order](db, "order/"), mails: queue.New[mail](db, "mail/")}
}

// place stores an order and its job, or neither. It ignores an order that exists, so it can be
// repeated after skiff.ErrUnknownOutcome.
func (s shop) place(ctx context.Context, id int) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	return s.db.Update(ctx, func(tx *skiff.Tx) error {
		if _, err := s.orders.WithTx(tx).Get(id); !errors.Is(err, skiff.ErrNotFound) {
			return err
		}
		return errors.Join(s.orders.WithTx(tx).Put(id, order{}), s.mails.Add(tx, mail{Order: id}, time.Time{}))
	})
}

// confirm works until ctx is done. A mail can be sent twice, so a real send would pass job.ID to the
// mail service as an idempotency key. The order is changed exactly once, because of Done.
func (s shop) confirm(ctx context.Context, send func(context.Context, *queue.Job[mail]) error) error {
	return s.mails.Work(ctx, queue.Options{}, func(ctx context.Context, job *queue.Job[mail]) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if err := send(ctx, job); err != nil {
			return err
		}

		return s.db.Update(ctx, func(tx *skiff.Tx) error {
			o, err := s.orders.WithTx(tx).Get(job.Value.Order)
			if err != nil {
				return err
			}
			o.Confirmations++
			return errors.Join(s.orders.WithTx(tx).Put(job.Value.Order, o), job.Done(tx))
		})
	})
}

// run places the orders, and runs a worker on each node until each order's mail is sent.
func run(ctx context.Context, out io.Writer, dbs []*skiff.DB, orders int) error {
	for id := range orders {
		if err := newShop(dbs[id%len(dbs)]).place(ctx, id); err != nil {
			return err
		}
	}

	ctx, shutDown := context.WithCancel(ctx)
	workers, ctx := errgroup.WithContext(ctx)
	sent := make(chan *queue.Job[mail])
	send := func(ctx context.Context, job *queue.Job[mail]) error {
		if job.Value.Order == 0 && job.Attempt == 1 {
			return errors.New("the mail service is down")
		}
		select {
		case sent <- job:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	for _, db := range dbs {
		workers.Go(func() error { return newShop(db).confirm(ctx, send) })
	}

	for mailed := map[int]bool{}; len(mailed) < orders && ctx.Err() == nil; {
		select {
		case job := <-sent:
			mailed[job.Value.Order] = true
			fmt.Fprintf(out, "mail for order %d, in attempt %d\n", job.Value.Order, job.Attempt)
		case <-ctx.Done():
		}
	}

	shutDown() // the running jobs get ten seconds to finish
	return workers.Wait()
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
