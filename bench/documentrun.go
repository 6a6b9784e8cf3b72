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

// documentCase is a case of the part documents. It selects the measured puts.
type documentCase string

const (
	ascendingKeys     documentCase = "ascending keys"
	uniformOverwrites documentCase = "uniform overwrites"
	largeAscending    documentCase = "1 MiB, ascending keys"
	largeOverwrites   documentCase = "1 MiB, 16 keys"
	largeJSON         documentCase = "1 MiB of JSON, ascending keys"
)

var documentCases = []documentCase{ascendingKeys, uniformOverwrites, largeAscending, largeOverwrites, largeJSON}

func (c documentCase) callers() int {
	if c == ascendingKeys || c == uniformOverwrites {
		return 64
	}
	return 16
}

// documentRun is one run of the part documents: a new cluster stores some documents, and then takes
// the measured puts.
type documentRun struct {
	System    string
	Dir       string
	Case      documentCase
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

// measuredBytes returns the total size of the measured puts for a size of the stored documents. The
// default gives 384 MiB, a whole number of compactions of level 0 with memtables of 4, 8 and 12 MiB.
func measuredBytes(storedMiB int) int { return (storedMiB << 20) * 6 / 5 }

// putLoad is a series of puts with values of one size.
type putLoad struct {
	callers, puts int
	nextKey       keySource
	values        documentPool
}

// load returns the measured puts of a case. stored is the number of documents before them.
func (c documentCase) load(bytes, stored int, documents documentPool) putLoad {
	l := putLoad{callers: c.callers(), nextKey: ascendingFrom(stored), values: documents}
	switch c {
	case ascendingKeys:
	case uniformOverwrites:
		l.nextKey = uniformBelow(stored)
	case largeAscending:
		l.values = documentPool{noise[:1<<20]}
	case largeOverwrites: // as in the workload "put of 1 MiB"
		l.values = documentPool{noise[:1<<20]}
		l.nextKey = func(r *rand.ChaCha8) int { return stored + uniformBelow(16)(r) }
	case largeJSON:
		l.values = newDocumentPool(1 << 20)
	}

	l.puts = bytes / len(l.values[0])
	return l
}

func (l putLoad) mebibytes() float64 { return float64(l.puts*len(l.values[0])) / (1 << 20) }

func (l putLoad) run(c client) error {
	return inParallel(l.callers, l.puts, func(r *rand.ChaCha8, _ int) error {
		return c.put(appendKey(nil, l.nextKey(r)), l.values.pick(r))
	})
}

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
	leader, pool := c.members[i], newDocumentPool(documentSize)

	fill := ascendingKeys.load(run.StoredMiB<<20, 0 /* stored */, pool)
	if err := fill.run(leader); err != nil {
		return documentCost{}, fmt.Errorf("load: %w", err)
	}
	drainCompactions(c)

	return costOf(c, leader, run.Dir, run.Case.load(measuredBytes(run.StoredMiB), fill.puts, pool))
}

// costOf runs a load at the leader, and then drains the cluster.
func costOf(c *cluster, leader client, dir string, l putLoad) (documentCost, error) {
	before, beforeErr := useOf(os.Getpid())
	peakMemory := samplePeak(100*time.Millisecond, func() uint64 {
		u, _ := useOf(os.Getpid()) // a failure shows in beforeErr or afterErr too
		return u.anonymousRSS
	})

	begun := time.Now()
	writeErr := l.run(leader)
	elapsed := time.Since(begun)
	elapsed += drainCompactions(c)

	peak := peakMemory()
	after, afterErr := useOf(os.Getpid())
	if err := errors.Join(writeErr, beforeErr, afterErr); err != nil {
		return documentCost{}, err
	}

	members := float64(len(c.members))
	storedByAll := members * l.mebibytes()
	return documentCost{
		PutsPerSecond:   float64(l.puts) / elapsed.Seconds(),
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
