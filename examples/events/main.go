// Command events collects measurements from sensors that are often offline. Each sensor has an
// outbox. A dashboard shows how many measurements have arrived, and a watermark: the time up to
// which no measurement is missing.
//
//	events -every 2s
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
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/outbox"
)

func main() {
	every := flag.Duration("every", 2*time.Second, "time between two measurements")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := start(ctx, *every); err != nil {
		fmt.Fprintln(os.Stderr, "events:", err)
		os.Exit(1)
	}
}

// start runs the example on a single-node cluster.
func start(ctx context.Context, every time.Duration) (err error) {
	dir, err := os.MkdirTemp("", "events")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	node, err := skiff.New("/unix"+filepath.Join(dir, "node.sock"), skiff.Options{InMemory: true})
	if err != nil {
		return err
	}
	if err := node.Start(ctx); err != nil {
		return err
	}
	return errors.Join(run(ctx, os.Stdout, node, dir, every), node.Stop(context.WithoutCancel(ctx)))
}

// prefix is the key prefix of all measurements. The name of the sensor follows.
const prefix = "measured/"

// sensor wakes up periodically, and takes a measurement.
type sensor struct {
	name, dir string
	node      *skiff.Node
	offline   bool
}

var errOffline = errors.New("the sensor has no connection")

// connect connects to the cluster. A real sensor calls [skiff.Dial].
func (s *sensor) connect(context.Context) (*skiff.DB, error) {
	if s.offline {
		return nil, errOffline
	}
	return s.node.DB(), nil
}

// wake stores a measurement. If the sensor is online, wake also delivers all pending measurements.
func (s *sensor) wake(ctx context.Context) error {
	box, err := outbox.Open(filepath.Join(s.dir, s.name), s.connect, outbox.Options{
		Prefix: []byte(prefix + s.name + "/"),
	})
	if err != nil {
		return err
	}

	_, err = box.Put(ctx, []byte("21.5"))
	if err == nil && !s.offline {
		err = box.Flush(ctx)
	}
	return errors.Join(err, box.Close())
}

// dashboard counts measurements.
type dashboard struct {
	cursor skiff.Cursor // all changes up to here are counted
	count  int
}

// update counts the new measurements, and prints the total. A late measurement can sort before keys
// that were already read, so update resumes by cursor instead of by key.
func (d *dashboard) update(ctx context.Context, out io.Writer, db *skiff.DB) error {
	// Read the watermarks before the events, so that the read includes every event before them.
	sensors, err := outbox.List(ctx, db, []byte(prefix))
	if err != nil {
		return err
	}
	if len(sensors) == 0 {
		_, err = fmt.Fprintln(out, "no sensor has reported yet")
		return err
	}

	measurements := util.BytesPrefix([]byte(prefix))
	begun := false // the first commit only confirms that the watch is running
	for commit, err := range db.Watch(ctx, measurements,
		skiff.After(d.cursor), skiff.WithResync(), skiff.ProgressEvery(100*time.Millisecond)) {
		if err != nil {
			return err
		}
		if commit.Covers != nil && bytes.Equal(commit.Covers.Start, measurements.Start) {
			d.count = 0 // a snapshot of all measurements begins, for example after a gap in the history
		}
		d.count += len(commit.Changes)
		d.cursor = commit.Cursor
		if begun && len(commit.Changes) == 0 && !commit.Copy && !commit.Stale { // caught up
			break
		}
		begun = true
	}

	last := slices.MinFunc(sensors, func(a, b outbox.Info) int { return a.Until.Compare(b.Until) })
	name := strings.Trim(strings.TrimPrefix(string(last.Prefix), prefix), "/")
	_, err = fmt.Fprintf(out, "%d measurements, complete up to %s (%s)\n",
		d.count, last.Until.UTC().Format(time.TimeOnly), name)
	return err
}

func run(ctx context.Context, out io.Writer, node *skiff.Node, dir string, every time.Duration) error {
	var sensors []*sensor
	for _, name := range []string{"attic", "cellar", "garden"} {
		sensors = append(sensors, &sensor{name: name, dir: dir, node: node})
	}

	var d dashboard
	for round := range 5 {
		select {
		case <-time.After(time.Until(time.Now().Truncate(every).Add(every))):
		case <-ctx.Done():
			return nil
		}

		garden := sensors[2]
		garden.offline = round == 2 || round == 3
		for _, s := range sensors {
			if err := s.wake(ctx); err != nil {
				return err
			}
		}

		if err := d.update(ctx, out, node.DB()); err != nil {
			return err
		}
	}
	return nil
}
