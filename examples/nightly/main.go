// Command nightly is a service with three replicas. Each night, one of them writes a report:
//
//	nightly -nights 6
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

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

// reportPrefix is followed by the time at which the report's night began.
const reportPrefix = "report/"

// run starts a node in memory and three replicas, and prints the reports of some nights.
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
	replicas, ctx := errgroup.WithContext(ctx)
	for _, name := range []string{"a", "b", "c"} {
		replicas.Go(func() error { return serve(ctx, node.DB(), reportJob(name, written)) })
	}

	for range nights {
		select {
		case name := <-written:
			fmt.Fprintf(out, "%s has written the report\n", name)
		case <-ctx.Done():
		}
	}

	cancel()
	return replicas.Wait()
}

// job is the work of one night.
type job func(ctx context.Context, fenced *skiff.DB) error

// serve runs a replica until ctx is done.
func serve(ctx context.Context, db *skiff.DB, nightly job) error {
	return lock.Every(ctx, db, "nightly", night, nightly)
}

// reportJob returns the job of a replica. It sends the replica's name after each new report.
func reportJob(name string, written chan<- string) job {
	return func(ctx context.Context, fenced *skiff.DB) error {
		isNew, err := writeReport(ctx, fenced, name)
		if isNew {
			select {
			case written <- name:
			case <-ctx.Done():
			}
		}
		return err
	}
}

// writeReport writes this night's report, unless it exists. The job must be idempotent, because
// Every repeats it if a replica dies before its success is recorded. A replica that was suspended
// has lost the lock, and its write through fenced fails.
func writeReport(ctx context.Context, fenced *skiff.DB, name string) (isNew bool, err error) {
	now, err := fenced.Now(ctx)
	if err != nil {
		return false, err
	}

	key := reportPrefix + now.Truncate(night).UTC().Format("2006-01-02T15:04:05.000Z")
	_, err = fenced.PutIfAbsent(ctx, []byte(key), []byte("by "+name))
	if errors.Is(err, skiff.ErrConflict) {
		return false, nil
	}
	return err == nil, err
}
