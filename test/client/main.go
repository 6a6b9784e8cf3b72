// Command client writes, reads and watches until it is told to stop, and checks the results. Tests
// also build it against the client library of released versions.
//
// Each client writes the keys NAME/0, NAME/1, …, and increments a counter that all clients share.
// With -documents, the values are compressible JSON of 16 KiB. It prints these lines:
//
//	wrote N      N writes and N increments were acknowledged
//	notified N   an idle watch got N progress notifications, each for a higher version
//	stopped      SIGTERM has stopped the writes
//	saw NAME N   the watch reached the key "end", and saw N writes of client NAME, each once and in order
//
// The program exits on any error.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

var documents = flag.Bool("documents", false, "write large values; all clients of a cluster must agree")

func main() {
	flag.Parse()
	if flag.NArg() < 2 {
		fmt.Fprintln(os.Stderr, "usage: client [-documents] NAME ADDRESS...")
		os.Exit(2)
	}
	if err := run(flag.Arg(0), flag.Args()[1:]); err != nil {
		exit(err)
	}
}

func exit(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// callTimeout is how long a call may take while nodes restart on a busy machine.
const callTimeout = time.Minute

func run(name string, addresses []string) error {
	stopped, release := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer release()
	db, err := skiff.Dial(context.Background(), addresses, skiff.DialOptions{RequestTimeout: callTimeout})
	if err != nil {
		return err
	}

	go func() { // a second watch also makes the client use shared requests, if the node supports them
		if err := watchIdle(db); !errors.Is(err, leveldb.ErrClosed) {
			exit(err)
		}
	}()

	failed := make(chan error, 2)
	go func() { failed <- watch(db) }()
	go func() { failed <- write(stopped, db, name) }()
	for range cap(failed) {
		if err := <-failed; err != nil {
			return err
		}
	}
	return db.Close()
}

// valueOf returns the value of the key NAME/number.
func valueOf(number string) string {
	if !*documents {
		return number
	}
	item := `{"order":` + number + `}`
	return "[" + strings.Repeat(item+",", (16<<10)/(len(item)+1)) + item + "]"
}

// write writes until ctx is done. It never cancels a call, so every call must succeed.
func write(ctx context.Context, db *skiff.DB, name string) error {
	for n := 0; ctx.Err() == nil; n++ {
		key, value := fmt.Appendf(nil, "%s/%d", name, n), []byte(valueOf(strconv.Itoa(n)))
		if err := db.Put(key, value, nil); err != nil {
			return err
		}
		if got, err := db.Get(key, nil); err != nil || string(got) != string(value) {
			return fmt.Errorf("read %s after it was written: %.40q, %w", key, got, err)
		}
		if err := increment(db); err != nil {
			return err
		}
		fmt.Println("wrote", n+1)
	}
	fmt.Println("stopped")
	return nil
}

func increment(db *skiff.DB) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return db.Update(ctx, func(tx *skiff.Tx) error {
		value, err := tx.Get([]byte("count"))
		if err != nil && err != leveldb.ErrNotFound {
			return err
		}
		n, _ := strconv.Atoi(string(value))
		return tx.Put([]byte("count"), fmt.Append(nil, n+1))
	})
}

// watch checks that each client's writes arrive exactly once and in order, up to the key "end".
func watch(db *skiff.DB) error {
	seen := map[string]int{}
	copied := uint64(0) // version of the watch's initial snapshot
	for commit, err := range db.Watch(context.Background(), nil, skiff.WithState()) {
		if err != nil {
			return fmt.Errorf("watch: %w", err)
		}

		if commit.Copy && commit.Version != copied {
			copied = commit.Version
			clear(seen)
		}

		for _, change := range commit.Changes {
			if string(change.Key) == "end" {
				for name, n := range seen {
					fmt.Println("saw", name, n)
				}
				return nil
			}

			name, number, isWrite := strings.Cut(string(change.Key), "/")
			if !isWrite {
				continue
			}
			if string(change.Value) != valueOf(number) {
				return fmt.Errorf("watch: %s has the wrong value %.40q", change.Key, change.Value)
			}
			if !commit.Copy && number != strconv.Itoa(seen[name]) { // the snapshot is in key order, not in write order
				return fmt.Errorf("watch: version %d has %s, and the next one is %s/%d",
					commit.Version, change.Key, name, seen[name])
			}
			seen[name]++
		}
	}
	return errors.New("watch: closed unexpectedly")
}

// watchIdle watches keys that no client writes, and reports the progress notifications.
func watchIdle(db *skiff.DB) error {
	notified, version := 0, uint64(0)
	idle := util.BytesPrefix([]byte("idle "))
	for commit, err := range db.Watch(context.Background(), idle, skiff.ProgressEvery(100*time.Millisecond)) {
		switch {
		case err != nil:
			return fmt.Errorf("idle watch: %w", err)
		case commit.Version < version:
			return fmt.Errorf("idle watch: version %d follows version %d", commit.Version, version)
		case commit.Version > version && !commit.Stale:
			notified++
			fmt.Println("notified", notified)
		}
		version = commit.Version
	}
	return errors.New("idle watch: closed unexpectedly")
}
