// Command nightly is a service with three replicas. The replicas elect a leader, which runs the
// nightly job, and any process can look up the leader. When the leader dies, another replica takes
// over, and late writes of the old leader are rejected (fencing):
//
//	nightly -nights 6
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/lock"
)

func main() {
	nights := flag.Int("nights", 6, "for how many nights the service runs")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, *nights); err != nil {
		fmt.Fprintln(os.Stderr, "nightly:", err)
		os.Exit(1)
	}
}

// night is the interval between jobs, shortened for the example.
const night = 100 * time.Millisecond

// The nightly job writes these keys.
var (
	report  = []byte("report")
	lastRun = []byte("last-run") // a time, as text
)

// run starts a node in memory and three replicas, and lets the first leader die after half of the nights.
func run(ctx context.Context, out io.Writer, nights int) (err error) {
	dir, err := os.MkdirTemp("", "nightly")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	node, err := skiff.New("/unix"+filepath.Join(dir, "node"), skiff.Options{InMemory: true})
	if err != nil {
		return err
	}
	if err := node.Start(ctx); err != nil {
		return err
	}
	defer func() { _ = node.Stop(context.WithoutCancel(ctx)) }() // in memory, so there is nothing to lose

	ctx, cancel := context.WithCancel(ctx)
	written := make(chan string)
	var replicas sync.WaitGroup
	for _, name := range []string{"a", "b", "c"} {
		replicas.Go(func() { serve(ctx, node.DB(), name, (nights+1)/2, written) })
	}

	for range nights {
		select {
		case name := <-written:
			fmt.Fprintf(out, "%s has written the report\n", name)
		case <-ctx.Done():
		}
	}

	leader, err := leaderOf(ctx, node.DB())
	fmt.Fprintf(out, "%s leads at the end\n", leader)
	cancel()
	replicas.Wait()
	return err
}

// serve runs a replica. The replica runs the nightly job while it is the leader, and exits after
// the given number of nights.
func serve(ctx context.Context, db *skiff.DB, name string, nights int, written chan<- string) {
	for nights > 0 && ctx.Err() == nil {
		done, err := lead(ctx, db, name, nights, written)
		nights -= done
		if err != nil && ctx.Err() == nil {
			log.Printf("%s campaigns again in a second: %v", name, err)
			_ = sleep(ctx, time.Second) // the loop checks ctx
		}
	}
}

// lead waits until the replica is the leader, and runs the job for the given number of nights. After
// an error it resigns, so that a healthy replica takes over.
func lead(ctx context.Context, db *skiff.DB, name string, nights int, written chan<- string) (done int, err error) {
	leadership, err := lock.Take(ctx, db, "nightly", lock.Options{TTL: 2 * time.Second, Value: []byte(name)})
	if err != nil {
		return 0, err
	}
	defer func() { _ = leadership.Close(ctx) }() // otherwise the next leader would have to wait for the TTL

	leading, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(leadership.Context(), cancel)

	for ; done < nights; done++ {
		if err := awaitNight(leading, db); err != nil {
			return done, err
		}
		if err := work(leading, db, name, leadership.Condition()); err != nil {
			return done, err
		}
		select {
		case written <- name:
		case <-ctx.Done():
		}
	}
	return done, nil
}

// awaitNight waits until the job is due. The time of the last run is in the database, so a new
// leader neither skips a night nor repeats one.
func awaitNight(ctx context.Context, db *skiff.DB) error {
	text, err := db.WithContext(ctx).Get(lastRun, nil)
	if errors.Is(err, skiff.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}

	last, err := time.Parse(time.RFC3339Nano, string(text))
	if err != nil {
		return err
	}
	return sleep(ctx, time.Until(last.Truncate(night).Add(night)))
}

// work runs the job, and records its time in the same write. The condition fences off a replica that
// was suspended and is no longer the leader.
func work(ctx context.Context, db *skiff.DB, name string, leads skiff.Condition) error {
	batch := new(leveldb.Batch)
	batch.Put(report, []byte("by "+name))
	batch.Put(lastRun, time.Now().AppendFormat(nil, time.RFC3339Nano))
	_, err := db.WriteIf(ctx, batch, leads)
	return err
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// leaderOf returns the name of the current leader. Any process can look it up this way.
func leaderOf(ctx context.Context, db *skiff.DB) (string, error) {
	for holders, err := range lock.Holders(ctx, db, "nightly") {
		if err != nil {
			return "", err
		}
		if len(holders) > 0 {
			return string(holders[0].Value), nil
		}
	}
	return "", ctx.Err()
}
