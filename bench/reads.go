package main

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"sync/atomic"
)

const (
	documentsPerMiB = (1 << 20) / documentSize
	// cachedDocuments take 8 MiB, a quarter of Skiff's block cache and of its value cache.
	cachedDocuments = 8 * documentsPerMiB
	allDocuments    = math.MaxInt
	// getStride keeps successive gets in different blocks. A block has up to four compressed documents.
	getStride = 5
)

// readWorkloads are those of the part reads. The watches come last, because they write.
var readWorkloads = []workload{
	{name: "get of a document, cached", callers: []int{1, 64}, prepare: getDocument(cachedDocuments)},
	{name: "get of a document, not cached", callers: []int{1, 64}, prepare: getDocument(allDocuments), uncached: true},
	{name: "scan of 64 documents, cached", callers: []int{1, 16}, prepare: scanDocuments(cachedDocuments), slow: true},
	{
		name:     "scan of 64 documents, not cached",
		callers:  []int{1, 16},
		prepare:  scanDocuments(allDocuments),
		slow:     true,
		uncached: true,
	},
	{name: "delivery of a document to 1 watcher", callers: []int{1}, prepare: deliverDocument(1), writes: true},
	{name: "delivery of a document to 100 watchers", callers: []int{1}, prepare: deliverDocument(100), writes: true},
}

// measureReads measures gets, scans and watches in clusters that store only documents.
func measureReads(ctx context.Context, c config, dir string, r *results) (err error) {
	if c.baseline == "" {
		c.defaultSystems("skiff", "skiff-dial", "etcd")
	} else {
		c.defaultSystems("skiff", "skiff-dial", "etcd", "baseline", "baseline-dial")
	}

	data := dataset{Keys: c.documents * documentsPerMiB, Documents: true}
	r.Reads, err = measureCases(ctx, c, dir, c.casesOf(readWorkloads), data)
	return err
}

func renderReads(r results) string {
	if r.Reads == nil || len(r.Reads.Cases) == 0 {
		return ""
	}
	return paragraphs(
		fmt.Sprintf("Each member holds %s MiB of JSON documents of %s. The cached cases read only the first %d MiB.",
			count(r.Reads.Keys/documentsPerMiB), kibibytes(documentSize), cachedDocuments/documentsPerMiB),
		r.Reads.ratesAndCPU("etcd"))
}

// cycle returns the multiples of stride, modulo limit. If a cycle of reads is larger than an LRU
// cache, all of them miss it. Random reads would hit it in proportion to its size.
func cycle(stride, limit int) func() int {
	var next atomic.Int64
	return func() int { return int((next.Add(1) - 1) * int64(stride) % int64(limit)) }
}

// getDocument prepares gets among the first n documents.
func getDocument(n int) func(*setup) (operation, error) {
	return func(s *setup) (operation, error) {
		next := cycle(getStride, min(n, s.keys))
		return at(theLeader, func(c client, w *worker) error {
			w.key = appendKey(w.key[:0], next())
			return c.get(w.key, linearizable)
		})(s)
	}
}

// scanDocuments prepares scans of one MiB each among the first n documents.
func scanDocuments(n int) func(*setup) (operation, error) {
	return func(s *setup) (operation, error) {
		next := cycle(documentsPerMiB, min(n, s.keys))
		return at(theLeader, func(c client, _ *worker) error { return scanKeys(c, next(), documentsPerMiB) })(s)
	}
}

func deliverDocument(watchers int) func(*setup) (operation, error) {
	return func(s *setup) (operation, error) {
		doc := newDocument(rand.New(rand.NewPCG(1, 1)), documentSize)
		return deliverPayload(aFollower, watchers, doc[sequenceSize:])(s)
	}
}
