package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

// keyOrder is a case of the part documents. It selects the keys of the measured puts.
type keyOrder string

const (
	ascendingKeys     keyOrder = "ascending keys"
	uniformOverwrites keyOrder = "uniform overwrites"
)

const (
	documentsPerMiB = 1 << 20 / documentSize
	documentCallers = 64
)

// documentRun is one run of the part documents: a new cluster stores some documents, and then takes
// the measured puts.
type documentRun struct {
	System    string
	Dir       string
	Keys      keyOrder
	StoredMiB int
}

// documentCost is the result of a run. It covers the puts and the drain of their background work.
// Except for the rate, each figure is that of the whole process, divided by the number of members.
type documentCost struct {
	PutsPerSecond   float64 `json:"puts_per_second"`
	CPUMillisPerMiB float64 `json:"cpu_millis_per_mib"`
	// WrittenPerMiB is the write amplification, with the bytes sent to sockets; see procUse.
	WrittenPerMiB   float64 `json:"written_per_mib"`
	DiskBytes       float64 `json:"disk_bytes"`        // after the drain
	PeakMemoryBytes float64 `json:"peak_memory_bytes"` // without mapped files
}

// documentPuts returns the number of measured puts for a size of the stored documents. The default
// gives 384 MiB, a whole number of compactions of level 0 with memtables of 4, 8 and 12 MiB.
func documentPuts(storedMiB int) int { return storedMiB * documentsPerMiB * 6 / 5 }

// serveDocumentRun is the process of one run. It reads the run from standard input, and prints its
// cost. The parent then kills it, since the data is no longer needed.
func serveDocumentRun() error {
	in := bufio.NewScanner(os.Stdin)
	in.Scan()
	var run documentRun
	if json.Unmarshal([]byte(strings.TrimPrefix(in.Text(), "run ")), &run) != nil {
		return errors.New("only the benchmark itself starts this command; see -help")
	}

	s, err := systemNamed(run.System)
	if err != nil {
		return err
	}
	c := &cluster{}
	if err := s.open(run.Dir, c); err != nil {
		return fmt.Errorf("open %s: %w", s.name, err)
	}

	cost, err := run.measure(c)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(cost)
}

func (run documentRun) measure(c *cluster) (documentCost, error) {
	i, err := c.awaitLeader()
	if err != nil {
		return documentCost{}, err
	}
	leader, pool := c.members[i], newDocumentPool()

	stored := run.StoredMiB * documentsPerMiB
	if err := putDocuments(leader, pool, stored, ascendingFrom(0)); err != nil {
		return documentCost{}, fmt.Errorf("load: %w", err)
	}
	drainCompactions(c)

	nextKey := ascendingFrom(stored)
	if run.Keys == uniformOverwrites {
		nextKey = uniformBelow(stored)
	}
	puts := documentPuts(run.StoredMiB)
	return costOf(c, run.Dir, puts, func() error { return putDocuments(leader, pool, puts, nextKey) })
}

// costOf calls write, which makes the given number of puts, and then drains the cluster.
func costOf(c *cluster, dir string, puts int, write func() error) (documentCost, error) {
	before, beforeErr := useOf(os.Getpid())
	peakMemory := samplePeak(100*time.Millisecond, func() uint64 {
		u, _ := useOf(os.Getpid()) // a failure shows in beforeErr or afterErr too
		return u.anonymousRSS
	})

	begun := time.Now()
	writeErr := write()
	elapsed := time.Since(begun)
	elapsed += drainCompactions(c)

	peak := peakMemory()
	after, afterErr := useOf(os.Getpid())
	if err := errors.Join(writeErr, beforeErr, afterErr); err != nil {
		return documentCost{}, err
	}

	members := float64(len(c.members))
	storedByAll := members * float64(puts) / documentsPerMiB // MiB
	return documentCost{
		PutsPerSecond:   float64(puts) / elapsed.Seconds(),
		CPUMillisPerMiB: float64((after.cpu - before.cpu).Milliseconds()) / storedByAll,
		WrittenPerMiB:   float64(after.written-before.written) / (1 << 20) / storedByAll,
		DiskBytes:       float64(dirBytes(dir)) / members,
		PeakMemoryBytes: float64(peak) / members,
	}, nil
}

// drainCompactions is like drain, for the backlog of a long load. Its longer window does not take
// the pause between two compactions for their end.
func drainCompactions(c *cluster) time.Duration {
	q := idleThreshold{window: 100 * time.Millisecond, share: 0.25, limit: memberTimeout}
	return q.await(c.flushInterval, ownCPU, waitsForDisk)
}

// keySource returns the number of the next key. It is safe for concurrent use.
type keySource func(*rand.ChaCha8) int

func ascendingFrom(first int) keySource {
	var taken atomic.Int64
	return func(*rand.ChaCha8) int { return first + int(taken.Add(1)) - 1 }
}

func uniformBelow(limit int) keySource {
	return func(r *rand.ChaCha8) int { return int(r.Uint64() % uint64(limit)) }
}

func putDocuments(c client, pool documentPool, puts int, nextKey keySource) error {
	return inParallel(documentCallers, puts, func(r *rand.ChaCha8, _ int) error {
		return c.put(appendKey(nil, nextKey(r)), pool.pick(r))
	})
}
