// Command doors blocks lost badges at the doors of a building. Each door has a node and reads that
// node's local replica, so it also works offline. The program reports a badge as blocked at each
// door that has applied the write, and names the remaining doors, which need a guard:
//
//	doors -doors 3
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
	"slices"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
)

func main() {
	doors := flag.Int("doors", 3, "number of doors, at least 3")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, *doors); err != nil {
		fmt.Fprintln(os.Stderr, "doors:", err)
		os.Exit(1)
	}
}

// door is a door with its node.
type door struct {
	*skiff.Node
	floor string
}

// opens reports whether the door opens for a badge. It reads only the local replica.
func (d door) opens(badge string) (bool, error) {
	blocked, err := d.DB().WithConsistency(skiff.StaleReads).Has([]byte("blocked/"+badge), nil)
	return err == nil && !blocked, err
}

// block blocks a badge, and returns the addresses of the doors that have not confirmed it. They
// apply the write when they reconnect. block writes through the first door, so it fails while that
// door has no quorum. After an error, call it again.
func block(ctx context.Context, doors []door, badge string) (open []string, err error) {
	// Write at the default level first. A write that requires an unreachable door would not be
	// applied anywhere.
	db := doors[0].DB()
	writing, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := db.WithContext(writing).Put([]byte("blocked/"+badge), nil, nil); err != nil {
		return nil, err
	}

	for _, d := range doors {
		if d.awaitWrites(ctx, db) != nil {
			open = append(open, d.Address())
		}
	}
	return open, nil
}

// awaitWrites waits until the door has applied all earlier writes. It names the door's node, because
// skiff.CommitAll covers only voters.
func (d door) awaitWrites(ctx context.Context, db *skiff.DB) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_, err := db.WithCommit(skiff.CommitQuorum, d.Address()).WriteIf(ctx, nil /* no changes */)
	return err
}

func run(ctx context.Context, out io.Writer, n int) (err error) {
	dir, err := os.MkdirTemp("", "doors")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	doors, err := start(ctx, dir, n)
	defer func() {
		for _, d := range doors {
			_ = d.Stop(context.WithoutCancel(ctx)) // in memory, so there is nothing to lose
		}
	}()
	if err != nil {
		return err
	}

	if err := try(ctx, out, doors, "lost badge"); err != nil {
		return err
	}

	last := len(doors) - 1
	if err := doors[last].Stop(ctx); err != nil {
		return err
	}
	fmt.Fprintf(out, "the %s door is offline\n", doors[last].floor)
	return try(ctx, out, doors, "stolen badge")
}

// start starts a node for each door.
func start(ctx context.Context, dir string, n int) (doors []door, err error) {
	var addresses []string
	for i := range n {
		addresses = append(addresses, "/unix"+filepath.Join(dir, fmt.Sprint(i)))
	}

	for i, address := range addresses {
		floor := fmt.Sprint("floor-", i)
		node, err := skiff.New(address, skiff.Options{
			InMemory: true,
			Peers:    addresses,
		})
		if err != nil {
			return doors, err
		}
		if err := node.Start(ctx); err != nil {
			return doors, err
		}
		doors = append(doors, door{node, floor})
	}

	for _, d := range doors {
		if err := d.WaitReady(ctx); err != nil {
			return doors, err
		}
	}
	return doors, nil
}

// try blocks a badge, and then tries all doors with it.
func try(ctx context.Context, out io.Writer, doors []door, badge string) error {
	open, err := block(ctx, doors, badge)
	if err != nil {
		return err
	}

	for _, d := range doors {
		if slices.Contains(open, d.Address()) {
			fmt.Fprintf(out, "%s: watch the %s door\n", badge, d.floor)
			continue
		}
		opens, err := d.opens(badge)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s: the %s door opens: %v\n", badge, d.floor, opens)
	}
	return nil
}
