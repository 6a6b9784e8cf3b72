package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const (
	orderedValueSize = 100
	otherPutsRate    = 200 // per second
)

// orderedWriter is one way to write rows in order from one goroutine.
type orderedWriter struct {
	title, system string
	// write writes the rows at the leader, and returns when all are stored.
	write func(leader client, rows *rowSource) error
}

// The titles of the writers that the report compares.
const (
	titlePutLoop = "Skiff, `Put`"
	titleBulk    = "Skiff, `bulk`"
	titleNats    = "NATS, asynchronous publish"
)

var orderedWriters = []orderedWriter{
	{title: titlePutLoop, system: "skiff", write: func(c client, rows *rowSource) error { return rows.each(c.put) }},
	{title: titleBulk, system: "skiff", write: writeInBulk},
	{title: "Skiff, `bulk` with `InBackground`", system: "skiff", write: func(c client, rows *rowSource) error {
		return runBulk(c.(skiffClient).db.InBackground(), rows)
	}},
	{title: "Skiff by `Dial`, `bulk`", system: "skiff-dial", write: writeInBulk},
	{title: titleNats, system: "nats", write: publishAsync},
	{title: "local goleveldb, without `Sync`", system: "goleveldb", write: func(c client, rows *rowSource) error {
		db := c.(goleveldbClient).db
		return rows.each(func(key, value []byte) error { return db.Put(key, value, nil) })
	}},
}

func writeInBulk(c client, rows *rowSource) error { return runBulk(c.(skiffClient).db, rows) }

// publishAsync keeps as many messages unacknowledged as NATS's client does by default.
func publishAsync(c client, rows *rowSource) error {
	const window = 4000
	var pending []jetstream.PubAckFuture
	awaitAllBut := func(n int) error {
		for ; len(pending) > n; pending = pending[1:] {
			select {
			case <-pending[0].Ok():
			case err := <-pending[0].Err():
				return err
			}
		}
		return nil
	}

	err := rows.each(func(key, value []byte) error {
		ack, err := c.(natsClient).js.PublishAsync("$KV."+natsBucket+"."+string(key), value)
		if err != nil {
			return err
		}
		pending = append(pending, ack)
		return awaitAllBut(window)
	})
	return errors.Join(err, awaitAllBut(0))
}

// rowSource produces rows with ascending keys and incompressible values.
type rowSource struct {
	next  int // the number of the next key
	until time.Time
}

// each calls put for at least one row, and continues until s.until.
func (s *rowSource) each(put func(key, value []byte) error) error {
	for more := true; more; more = time.Now().Before(s.until) {
		from := rand.IntN(len(noise) - orderedValueSize)
		if err := put(appendKey(nil, s.next), noise[from:from+orderedValueSize]); err != nil {
			return err
		}
		s.next++
	}
	return nil
}

// orderedResult is the result of one orderedWriter.
type orderedResult struct {
	Writer string    `json:"writer"`
	Rates  []float64 `json:"rates"` // rows per second, by round
	// OthersMillis is the median latency of other callers' puts during the loop, by round. Only
	// Skiff has it.
	OthersMillis []float64 `json:"others_millis,omitempty"`
}

// orderedRun is an orderedWriter with a cluster of its own.
type orderedRun struct {
	orderedWriter
	cluster cluster
	rows    rowSource
	result  orderedResult
}

// measureOrdered measures the case "one writer, ordered". The writers take turns in one process.
func measureOrdered(ctx context.Context, c config, dir string, r *results) (err error) {
	var runs []*orderedRun
	for _, w := range orderedWriters {
		if !slices.Contains(c.selectedOr(w.system), w.system) {
			continue
		}

		run := &orderedRun{orderedWriter: w, result: orderedResult{Writer: w.title}}
		defer func() { err = errors.Join(err, run.cluster.close()) }()
		if err := run.open(dir); err != nil {
			return fmt.Errorf("%s: %w", w.title, err)
		}
		runs = append(runs, run)
	}

	for n, round := range c.schedule.turns("ordered", len(runs)) {
		progress("one writer, ordered: round %d", n+1)
		for _, i := range round {
			if err := cmp.Or(ctx.Err(), runs[i].turn(8*c.schedule.Slice)); err != nil {
				return fmt.Errorf("%s: %w", runs[i].title, err)
			}
		}
	}

	for _, run := range runs {
		r.Ordered = append(r.Ordered, run.result)
	}
	return nil
}

func (o *orderedRun) open(parent string) error {
	s, err := systemNamed(o.system)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(parent, o.system)
	if err != nil {
		return err
	}
	return s.open(dir, &o.cluster)
}

// turn runs the loop alone for the time d. In Skiff, it then runs it for d/2 beside other callers.
func (o *orderedRun) turn(d time.Duration) error {
	i, err := o.cluster.awaitLeader()
	if err != nil {
		return err
	}
	defer drain(o.cluster.flushInterval)

	leader := o.cluster.members[i]
	first, begun := o.rows.next, time.Now()
	o.rows.until = begun.Add(d)
	if err := o.write(leader, &o.rows); err != nil {
		return err
	}
	o.result.Rates = append(o.result.Rates, float64(o.rows.next-first)/time.Since(begun).Seconds())

	if c, isSkiff := leader.(skiffClient); isSkiff {
		return o.writeBesideOthers(c, d/2)
	}
	return nil
}

// writeBesideOthers runs the loop while independent puts arrive at the leader, and records their
// median latency.
func (o *orderedRun) writeBesideOthers(leader skiffClient, d time.Duration) error {
	puts := max(1, int(d.Seconds()*otherPutsRate))
	millis, failures := make([]float64, puts), make([]error, puts+1)
	begun := time.Now()
	o.rows.until = begun.Add(d)

	var running sync.WaitGroup
	running.Go(func() { failures[puts] = o.write(leader, &o.rows) })
	for i := range puts {
		due := begun.Add(time.Duration(i) * time.Second / otherPutsRate)
		time.Sleep(time.Until(due))
		running.Go(func() {
			failures[i] = leader.node.DB().Put(fmt.Append(nil, "other-", i), noise[:orderedValueSize], nil)
			millis[i] = time.Since(due).Seconds() * 1e3
		})
	}
	running.Wait()

	o.result.OthersMillis = append(o.result.OthersMillis, median(millis))
	return cmp.Or(failures...)
}

func (r results) orderedRates(writer string) []float64 {
	for _, o := range r.Ordered {
		if o.Writer == writer {
			return o.Rates
		}
	}
	return nil
}

func renderOrdered(r results) string {
	t := newTable("one writer, ordered", "rows per second", "÷ the `Put` loop", "÷ NATS", "other callers' puts, median")
	for _, o := range r.Ordered {
		ratioTo := func(writer string) string {
			if rates := r.orderedRates(writer); rates != nil && writer != o.Writer {
				return pairedRatio(o.Rates, rates).String()
			}
			return ""
		}
		others := ""
		if len(o.OthersMillis) > 0 {
			others = seconds(median(o.OthersMillis) / 1e3)
		}

		t.add(o.Writer, sig3(median(o.Rates)), ratioTo(titlePutLoop), ratioTo(titleNats), others)
	}
	return t.String()
}
