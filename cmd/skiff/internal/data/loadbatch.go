package data

import (
	"context"
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
)

// loadBatch is a part of the input that is written atomically.
type loadBatch struct {
	leveldb.Batch
	input       string                  // name of the input, for errors
	first, last int64                   // line numbers
	crc         uint32                  // of the input up to line last
	bytes       int                     // total size of keys and values
	keys        map[string]struct{}     // to order batches that share a key
	expiries    map[string]skiff.Expiry // of the keys that have a deadline

	done    chan struct{} // closed when the batch is acknowledged or has failed
	acked   bool
	existed int // keys that --if-absent skipped because they exist
}

func newLoadBatch(input string) *loadBatch {
	return &loadBatch{
		input:    input,
		keys:     map[string]struct{}{},
		expiries: map[string]skiff.Expiry{},
		done:     make(chan struct{}),
	}
}

// full reports whether r must go into another batch. A single record always fits.
func (b *loadBatch) full(r records.Record, o *loadOptions) bool {
	count := b.Len() + len(b.expiries) // a deadline may bring a lease of its own
	return b.Len() > 0 && (count >= o.batchRecords || b.bytes+len(r.Key)+len(r.Value) > o.batchBytes)
}

func (b *loadBatch) add(r records.Record, at position) {
	if b.Len() == 0 {
		b.first = at.line
	}
	b.last, b.crc = at.line, at.crc
	b.bytes += len(r.Key) + len(r.Value)
	b.keys[string(r.Key)] = struct{}{}
	b.Put(r.Key, r.Value)

	delete(b.expiries, string(r.Key)) // the last record of a key wins
	if r.Expiry != skiff.ExpiryNone {
		b.expiries[string(r.Key)] = r.Expiry
	}
}

// setExpiries returns the arguments of WriteIf that give the keys their deadlines.
func (b *loadBatch) setExpiries() (set []skiff.Condition) {
	for key, e := range b.expiries {
		set = append(set, skiff.SetExpiry([]byte(key), e))
	}
	return set
}

// overlaps reports whether the two batches share a key.
func (b *loadBatch) overlaps(other *loadBatch) bool {
	for key := range other.keys {
		if _, both := b.keys[key]; both {
			return true
		}
	}
	return false
}

// withLineNumbers adds the line numbers of the batch to an error.
func (b *loadBatch) withLineNumbers(err error) error {
	if b.first == b.last {
		return cli.AtLine(b.input, b.first, err)
	}
	return fmt.Errorf("%s: lines %d to %d: %w", b.input, b.first, b.last, err)
}

func clusterLimits(ctx context.Context, db *skiff.DB, timeout time.Duration) (skiff.Limits, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return db.Cluster().Limits(ctx)
}

// batchBounds returns how many records, with how many bytes, certainly fit into one write.
// conditional means that each key has a condition, which also counts as a read.
//
// A key counts up to three times: for its put, its TTL and its condition. That leaves a quarter of a
// batch for the overhead per record.
func batchBounds(limits skiff.Limits, conditional bool) (records, bytes int) {
	const recordOverhead = 128
	bytes = limits.MaxBatchSize / 4
	if conditional {
		bytes = min(bytes, limits.MaxReadSet/2)
	}
	return max(bytes/recordOverhead, 1), bytes
}
