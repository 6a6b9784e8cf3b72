// Command supervise keeps an embedded node running in a process that must not exit. It replaces the
// node after a disk error, and when a restart would repair its replica.
//
//	go run ./examples/supervise -raft 127.0.0.1:9490 -dir data
//
// Prefer to exit and let systemd or Kubernetes restart the process, as examples/embed does. Every
// handle, table, watch and lock belongs to one Node, so a program must rebuild them all.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
)

const restartDelay = 5 * time.Second

func main() {
	address := flag.String("raft", "127.0.0.1:9490", "`address` of this node")
	dir := flag.String("dir", "data", "data `directory`")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	options := skiff.Options{Dir: *dir, Logger: slog.Default()}
	err := supervise(ctx, *address, options, restartDelay, func(node *skiff.Node) {
		fmt.Println("serving with a new node at", node.Address())
	})
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

// supervise runs one node after another, until ctx is done or the node is removed from its cluster.
// It calls serve for each node that has started. serve must replace everything in the program that
// uses the node, and return.
//
// The loop cannot detect an older copy of the data directory, so leave none under the mount point
// of its volume.
func supervise(
	ctx context.Context, address string, o skiff.Options, delay time.Duration, serve func(*skiff.Node),
) error {
	started := false
	for {
		// Start would create an empty directory, for example while the volume is unmounted.
		if _, err := os.Stat(filepath.Join(o.Dir, "skiff.json")); started && err != nil {
			log.Printf("waiting for the data directory; restart the process to accept an empty one: %v", err)
		} else {
			node, err := skiff.New(address, o)
			if err != nil {
				return err
			}

			err = node.Run(ctx, func(ctx context.Context) error {
				started = true
				serve(node)
				<-ctx.Done()
				return nil
			})
			if err == nil || ctx.Err() != nil {
				return err
			}
			log.Printf("restarting the node in %v: %v", delay, err)
		}

		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil
		}
	}
}
