package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// benchOptions are the flags of bench.
type benchOptions struct {
	operations []string
	clients    []int
	duration   time.Duration
	count      int64
	workload   workload
	progress   *cli.Progress
}

func NewBenchCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark the leader and a follower",
		Long: `Benchmark a running cluster at the leader and at a follower, with different
numbers of concurrent clients on one connection.

The benchmark overwrites numbered keys under --prefix, and finally deletes them.
Choose a prefix that nothing else uses.`,
		Example: `  skiff bench
  skiff bench --operations put,get --clients 1,16 --duration 10s
  skiff bench --count 1000 --value-size 4096 -o json`,
		Args: cobra.NoArgs,
	}

	o := benchOptions{operations: workloadOperations()}
	flags := cmd.Flags()
	cli.AddList(flags, &o.operations, "operations", "", "`operations` to measure")
	flags.IntSliceVar(&o.clients, "clients", []int{1, 64, 256}, "`numbers` of concurrent clients")
	flags.DurationVar(&o.duration, "duration", 3*time.Second, "duration of each measurement")
	flags.Int64Var(&o.count, "count", 0, "operations per measurement, instead of --duration")
	flags.IntVar(&o.workload.keys, "keys", 10000, "number of keys")
	flags.IntVar(&o.workload.valueSize, "value-size", 100, "value size in bytes")
	flags.IntVar(&o.workload.batch, "batch", 100, "puts per batch")
	flags.IntVar(&o.workload.scan, "scan", 100, "records per scan")
	flags.StringVar(&o.workload.prefix, "prefix", "skiff-bench/", "key prefix")
	c := cli.NewReader(e, cmd)

	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		if err := o.validate(); err != nil {
			return err
		}

		stats, err := leaderStats(cmd.Context(), c)
		if err != nil {
			return err
		}
		targets := benchTargets(stats)

		const setupSteps = 2 // write the keys, and delete them
		o.progress = cli.NewSteps(e.Stderr, setupSteps+len(targets)*len(o.operations)*len(o.clients))
		rows, err := bench(cmd.Context(), c, targets, &o)
		o.progress.Done()
		return errors.Join(printBench(e, format, rows), err)
	})
	return cmd
}

func (o *benchOptions) validate() error {
	for _, operation := range o.operations {
		if !slices.Contains(workloadOperations(), operation) {
			return cli.Usagef("--operations: %q is not one of %q", operation, workloadOperations())
		}
	}

	for name, tooSmall := range map[string]bool{
		"clients":    len(o.clients) > 0 && slices.Min(o.clients) < 1,
		"duration":   o.duration <= 0,
		"keys":       o.workload.keys < 1,
		"batch":      o.workload.batch < 1,
		"scan":       o.workload.scan < 1,
		"count":      o.count < 0,
		"value-size": o.workload.valueSize < 0,
	} {
		if tooSmall {
			return cli.Usagef("--%s is too small", name)
		}
	}
	return nil
}

// benchTarget is a node that the benchmark sends requests to.
type benchTarget struct{ role, address string }

// benchTargets returns the leader and, if there is one, a follower.
func benchTargets(stats skiff.Stats) []benchTarget {
	targets := []benchTarget{{"leader", stats.Leader}}
	for _, p := range stats.Peers {
		if p.Voter && p.Address != stats.Leader {
			return append(targets, benchTarget{"follower", p.Address})
		}
	}
	return targets
}

// BenchRow is one measurement.
type BenchRow struct {
	Operation string  `json:"operation"`
	At        string  `json:"at"` // "leader" or "follower"
	Address   string  `json:"address"`
	Clients   int     `json:"clients"`
	Count     int64   `json:"count"`
	PerSecond float64 `json:"per_second"`
	P50       float64 `json:"p50_ms"`
	P99       float64 `json:"p99_ms"`
}

// bench writes the workload's keys, runs all measurements at each target node, and deletes the
// keys. It returns one row per measurement. After an error, it returns the rows so far.
func bench(ctx context.Context, c *cli.Client, targets []benchTarget, o *benchOptions) (rows []BenchRow, err error) {
	err = c.Session(ctx, func(db *skiff.DB) (err error) {
		defer func() {
			o.progress.Step("delete the keys")
			err = errors.Join(err, o.workload.clear(context.WithoutCancel(ctx), db))
		}()

		o.progress.Step("write the keys")
		if err := o.workload.fill(ctx, db); err != nil {
			return err
		}

		for _, target := range targets {
			err := c.Dial(ctx, []string{target.address}, skiff.DialOptions{Pin: true}, func(db *skiff.DB) error {
				measured, err := o.measureAt(ctx, db, target)
				rows = append(rows, measured...)
				return err
			})
			if err != nil {
				return fmt.Errorf("%s %s: %w", target.role, target.address, err)
			}
		}
		return nil
	})
	return rows, err
}

// measureAt measures every operation at every client count against one node.
func (o *benchOptions) measureAt(ctx context.Context, db *skiff.DB, target benchTarget) ([]BenchRow, error) {
	var rows []BenchRow
	for _, name := range o.operations {
		for _, clients := range o.clients {
			o.progress.Step(fmt.Sprintf("%s at the %s with %d clients", name, target.role, clients))
			m := measurement{
				operation: o.workload.operation(name, db),
				clients:   clients,
				duration:  o.duration,
				count:     o.count,
			}
			m.run(ctx)
			if m.err != nil {
				return rows, fmt.Errorf("%s with %d clients: %w", name, clients, m.err)
			}
			if ctx.Err() != nil {
				return rows, context.Cause(ctx)
			}

			rows = append(rows, BenchRow{
				Operation: name,
				At:        target.role,
				Address:   target.address,
				Clients:   clients,
				Count:     m.latencies.Count(),
				PerSecond: float64(m.latencies.Count()) / m.took.Seconds(),
				P50:       milliseconds(m.latencies.Quantile(0.50)),
				P99:       milliseconds(m.latencies.Quantile(0.99)),
			})
		}
	}
	return rows, nil
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func printBench(e *cli.Env, format string, rows []BenchRow) error {
	return cli.PrintRows(e.Stdout, format, rows, "OPERATION\tAT\tCLIENTS\tCOUNT\tPER SECOND\tP50 MS\tP99 MS",
		func(r BenchRow) string {
			return fmt.Sprintf("%s\t%s\t%d\t%d\t%.0f\t%.2f\t%.2f",
				r.Operation, r.At, r.Clients, r.Count, r.PerSecond, r.P50, r.P99)
		})
}
