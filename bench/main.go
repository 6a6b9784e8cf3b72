// Command bench compares Skiff with etcd, NATS, dragonboat, plain hashicorp/raft and a local
// goleveldb on one machine. docs/internals/benchmark.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// part is a measurement with a result file of its own.
type part struct {
	name string
	// measure runs the part with its data under dir. It sets the part's field of r, with partial
	// results after an error.
	measure     func(ctx context.Context, c config, dir string, r *results) error
	optional    bool // runs only if -parts names it
	hasBaseline bool // supports -baseline
}

var parts = []part{
	{name: "throughput", measure: measureThroughput, hasBaseline: true},
	{name: "ordered", measure: measureOrdered},
	{name: "documents", measure: measureDocuments, hasBaseline: true},
	{name: "reads", measure: measureReads, hasBaseline: true},
	{name: "queue", measure: measureQueue},
	{name: "distance", measure: measureDistance},
	{name: "links", measure: measureLinks},
	{name: "sizes", measure: measureSizes},
	{name: "failover", measure: measureFailovers},
	{name: "overload", measure: measureOverload},
	{name: "idle", measure: measureIdle},
	{name: "embedding", measure: measureEmbedding},
	{name: "journaled", measure: measureJournaled, optional: true},
	{name: "tenfold", measure: measureTenfold, optional: true},
	{name: "large", measure: measureLarge, optional: true},
}

func main() {
	if err := start(os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func start(args []string) error {
	if len(args) > 0 {
		switch args[0] {
		case "report":
			if len(args) != 2 {
				return errors.New("usage: bench report DIRECTORY")
			}
			return writeReport(args[1])
		case "publish":
			return publish("..")
		// Internal commands, with which this program starts its child processes.
		case "member":
			return runMember(args[1:])
		case "callers":
			return runCallers(args[1:])
		case "contest":
			return host(args[1:])
		case "documents":
			return serveDocumentRun()
		}
	}

	c, err := parse(args)
	if err != nil {
		return err
	}

	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	return measureAll(ctx, c)
}

// measureAll runs the selected parts, and prints the report. A failed part does not stop the
// remaining parts.
func measureAll(ctx context.Context, c config) (failed error) {
	if c.out != "" { // fail now, not after the measurement
		if err := os.MkdirAll(c.out, 0o755); err != nil {
			return err
		}
	}

	var all results
	for _, p := range c.parts {
		if ctx.Err() != nil {
			break
		}
		r, err := measurePart(ctx, c, p)
		if err != nil {
			progress("%s failed: %v", p.name, err)
			failed = errors.Join(failed, fmt.Errorf("%s: %w", p.name, err))
		}
		all.merge(r)
		if c.out != "" {
			failed = errors.Join(failed, r.save(c.out, p.name))
		}
	}

	fmt.Print(report(all))
	if c.out != "" {
		failed = errors.Join(failed, writeReport(c.out))
	}
	return errors.Join(failed, ctx.Err())
}

func measurePart(ctx context.Context, c config, p part) (r results, err error) {
	info := runInfo{
		Part:    p.name,
		When:    time.Now().UTC().Truncate(time.Second),
		Commit:  currentCommit(),
		Machine: describeMachine(),
	}
	if p.name == "throughput" {
		r.Pauses = findPauses(min(c.period(), 5*time.Second))
	}

	begun, ticks := time.Now(), readTicks()
	dir, err := os.MkdirTemp(c.dir, "bench-")
	if err == nil {
		info.FileSystem = describeFileSystem(dir)
		err = errors.Join(p.measure(ctx, c, dir, &r), os.RemoveAll(dir))
	}

	info.Seconds, info.Stolen = time.Since(begun).Seconds(), readTicks().stolenSince(ticks)
	if err != nil {
		info.Failure = err.Error()
	}
	r.Runs = []runInfo{info}
	return r, err
}

func progress(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }
