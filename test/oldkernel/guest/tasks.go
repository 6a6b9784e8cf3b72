//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/skiffdb/skiff"
)

// Each task returns a number of writes. "get" and "read" count those that have survived a reset. The
// others count those during which the disk was flushed.
var tasks = map[string]func() int{
	"put":       put,
	"get":       get,
	"fsync":     func() int { return writePlainFile(unix.Fsync) },
	"fdatasync": func() int { return writePlainFile(unix.Fdatasync) },
	"read":      readPlainFile,
}

const plainFile = mountPoint + "/plain"

// The values are small enough for the log to write zeros ahead, and together span many blocks.
func key(i int) []byte   { return fmt.Appendf(nil, "%04d", i) }
func value(i int) []byte { return bytes.Repeat(key(i), 50) }

func startNode() *skiff.DB {
	options := skiff.Options{Dir: mountPoint + "/data"}
	if *boltFlag {
		options.LogStore = skiff.LogStoreBolt
	}
	node, err := skiff.New("/unix/node.sock", options)
	must(err, "create a node")
	must(node.Start(context.Background()), "start")
	return node.DB()
}

func put() int {
	db := startNode()
	// The flushes of the election must not count for the first put.
	must(db.Put([]byte("first"), nil, nil), "put")
	return countFlushed(func(i int) { must(db.Put(key(i), value(i), nil), "put") })
}

func get() (kept int) {
	db := startNode()
	for i := range *writesFlag {
		got, err := db.Get(key(i), nil)
		if !errors.Is(err, skiff.ErrNotFound) {
			must(err, "get")
		}
		if bytes.Equal(got, value(i)) {
			kept++
		}
	}
	return kept
}

// writePlainFile fills a preallocated file without Skiff, and syncs each write.
func writePlainFile(sync func(fd int) error) int {
	f, err := os.Create(plainFile)
	must(err, "create a file")
	must(unix.Fallocate(int(f.Fd()), 0, 0, 1<<20), "preallocate")
	unix.Sync()
	return countFlushed(func(i int) {
		_, err := f.Write(value(i))
		must(err, "write")
		must(sync(int(f.Fd())), "sync")
	})
}

func readPlainFile() (kept int) {
	content, err := os.ReadFile(plainFile)
	must(err, "read")
	for i := range *writesFlag {
		want := value(i)
		if bytes.HasPrefix(content[i*len(want):], want) {
			kept++
		}
	}
	return kept
}

// countFlushed makes the writes one at a time, and returns during how many the disk was flushed.
func countFlushed(write func(i int)) (flushed int) {
	for i := range *writesFlag {
		if *holdClockFlag {
			must(unix.Settimeofday(&unix.Timeval{Sec: 1e9}), "set the clock")
		}
		before := flushes()
		write(i)
		if flushes() > before {
			flushed++
		}
	}
	return flushed
}
