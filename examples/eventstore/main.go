// Command eventstore stores streams of events. The key of each event is written only once. Clerks
// on all nodes of a cluster sell the seats of a hall, each seat only once, while a reader on one
// node follows the sales:
//
//	eventstore -seats 20 -clerks 2
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"sync"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

func main() {
	seats := flag.Int("seats", 20, "number of seats, at least 1")
	clerks := flag.Int("clerks", 2, "number of clerks on each node")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := onThreeNodes(ctx, func(dbs []*skiff.DB) error { return run(ctx, os.Stdout, dbs, *seats, *clerks) })
	if err != nil {
		fmt.Fprintln(os.Stderr, "eventstore:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, dbs []*skiff.DB, seats, clerks int) error {
	selling, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	check := func(err error) {
		if err != nil {
			cancel(err) // stops all others
		}
	}

	var wg sync.WaitGroup
	for i := range len(dbs) * clerks {
		wg.Go(func() { check(serve(selling, store{dbs[i%len(dbs)]}, seats, fmt.Sprintf("clerk %d", i))) })
	}
	wg.Go(func() { check(printSales(selling, out, store{dbs[2]}, seats)) })
	wg.Wait()

	if err := context.Cause(selling); err != nil {
		return err
	}
	return sellAgain(ctx, out, store{dbs[1]}, seats)
}

// serve sells seats until there are none left. It first records each order by Append, which never
// conflicts, however many writers there are.
func serve(ctx context.Context, s store, seats int, clerk string) error {
	for n := 1; ; n++ {
		order := fmt.Sprintf("customer %d of %s", n, clerk)
		if _, err := s.db.Append(ctx, prefix("orders"), []byte(order)); err != nil {
			return err
		}
		err := sell(ctx, s, seats, order)
		if errors.Is(err, errSoldOut) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

var errSoldOut = errors.New("sold out")

// sell makes its decision on one version of the stream, and retries if another clerk has changed
// the stream since. An order gets only one seat, however often sell is called for it, because the
// order is the ID of the event. So sell may be called again after an unknown outcome
// (skiff.ErrUnknownOutcome), even by a clerk that was restarted.
func sell(ctx context.Context, s store, seats int, order string) error {
	for {
		sold, err := s.version(ctx, "sales")
		if err != nil {
			return err
		}

		// Check after reading the version, so that any sale of this order up to that version is
		// found.
		if has, err := s.has(ctx, "sales", order); has || err != nil {
			return err
		}
		if sold == seats {
			return errSoldOut
		}

		if err := s.append(ctx, "sales", sold, order, []byte(order)); !errors.Is(err, skiff.ErrConflict) {
			return err
		}
	}
}

// sellAgain calls sell for an order that already has a seat.
func sellAgain(ctx context.Context, out io.Writer, s store, seats int) error {
	order, err := s.db.WithContext(ctx).Get(key("sales", 1), nil)
	if err != nil {
		return err
	}

	if err := sell(ctx, s, seats, string(order)); err != nil {
		return err
	}
	sold, err := s.version(ctx, "sales")
	fmt.Fprintf(out, "%s asks again, and %d seats are sold\n", order, sold)
	return err
}

// printSales prints all sales, from the first to the last.
func printSales(ctx context.Context, out io.Writer, s store, seats int) error {
	sold := 0
	_, err := s.follow(ctx, "sales", nil, func(order []byte) error {
		sold++
		fmt.Fprintf(out, "seat %d is sold to %s\n", sold, order)
		if sold == seats {
			return errSoldOut
		}
		return nil
	})
	if errors.Is(err, errSoldOut) {
		return nil
	}
	return err
}

// store writes each event under a key of its own, which never changes:
//
//	events/STREAM/POSITION  the event; STREAM has no slash
//	ids/STREAM/ID           the position of the event with this id
//
// If writers base decisions on the state of a stream (append), the position is the number of the
// event, from 1 on. For other streams DB.Append generates it, which never conflicts. In both cases
// a new event comes after all existing ones.
type store struct{ db *skiff.DB }

func prefix(stream string) []byte { return []byte("events/" + stream + "/") }

func key(stream string, number int) []byte { return fmt.Appendf(prefix(stream), "%020d", number) }

func idKey(stream, id string) []byte { return []byte("ids/" + stream + "/" + id) }

// version returns the number of the last event of a stream, or 0 if the stream is empty.
func (s store) version(ctx context.Context, stream string) (int, error) {
	it := s.db.WithContext(ctx).NewIterator(util.BytesPrefix(prefix(stream)), nil)
	defer it.Release()
	if !it.Last() {
		return 0, it.Error()
	}
	return strconv.Atoi(string(it.Key()[len(prefix(stream)):]))
}

// has reports whether a stream has an event with an id.
func (s store) has(ctx context.Context, stream, id string) (bool, error) {
	return s.db.WithContext(ctx).Has(idKey(stream, id), nil)
}

// append adds an event to a stream. It returns skiff.ErrConflict if the stream is not at the given
// version, or already has an event with this ID. The event keys determine the version: the next key
// must be absent, and the last key must exist.
func (s store) append(ctx context.Context, stream string, version int, id string, event []byte) error {
	next := key(stream, version+1)
	conditions := []skiff.Condition{skiff.IfAbsent(next), skiff.IfAbsent(idKey(stream, id))}
	if version > 0 {
		conditions = append(conditions, skiff.IfPresent(key(stream, version)))
	}

	batch := new(leveldb.Batch)
	batch.Put(next, event)
	batch.Put(idKey(stream, id), next)
	_, err := s.db.WriteIf(ctx, batch, conditions...)
	return err
}

// eventsAfter returns the keys of a stream's events after the given key, or of all if it is nil.
func eventsAfter(stream string, after []byte) *util.Range {
	events := util.BytesPrefix(prefix(stream))
	if after != nil {
		events.Start = slices.Concat(after, []byte{0}) // the next possible key
	}
	return events
}

// replay calls see for each event of a stream after the given key, or for all events if the key is
// nil. It returns the key of the last event.
func (s store) replay(
	ctx context.Context, stream string, after []byte, see func(event []byte) error,
) (last []byte, err error) {
	it := s.db.WithContext(ctx).NewIterator(eventsAfter(stream, after), nil)
	defer it.Release()
	for it.Next() {
		if err := see(it.Value()); err != nil {
			return after, err
		}
		after = bytes.Clone(it.Key())
	}
	return after, it.Error()
}

// follow is like replay, but continues with each new event as soon as it is written. It returns when
// see fails or ctx is done, with the key to resume from. Unlike a cursor, that key never expires.
func (s store) follow(
	ctx context.Context, stream string, after []byte, see func(event []byte) error,
) (last []byte, err error) {
	for commit, err := range s.db.Watch(ctx, eventsAfter(stream, after), skiff.WithResync()) {
		if err != nil {
			return after, err
		}
		for _, c := range commit.Changes {
			if bytes.Compare(c.Key, after) <= 0 {
				continue // a new snapshot starts at the first event again
			}
			if err := see(c.Value); err != nil {
				return after, err
			}
			after = bytes.Clone(c.Key)
		}
	}
	return after, ctx.Err()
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
