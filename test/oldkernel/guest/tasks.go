//go:build linux

package main

import (
	"bytes"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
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

func put() int {
	write, _ := stores[*storeFlag]()
	return countFlushed(write)
}

func get() int {
	_, kept := stores[*storeFlag]()
	return kept()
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
		if flushes()-before >= *flushesFlag {
			flushed++
		}
	}
	return flushed
}
