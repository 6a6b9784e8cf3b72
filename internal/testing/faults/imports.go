package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/bulk"
)

// Imports is a workload of short runs of package bulk. Each run writes numbered rows under a prefix of
// its own. It must leave a prefix of its rows, applied in order, and as long as its result says.
var Imports = Workload{"imports", func(s *scope) work { return &importHistory{scope: s} }}

type importHistory struct {
	*scope
	runs []*importRun
}

// importRun is one call of bulk.Run. committed and unknown are as in bulk.Error.
type importRun struct {
	prefix             []byte
	committed, unknown int64
}

func (r *importRun) key(row int64) []byte { return fmt.Appendf(slices.Clip(r.prefix), "%02d", row) }

func (h *importHistory) begin(context.Context) error { return nil }

func (h *importHistory) client(cl *client) (step func()) { return func() { h.step(cl) } }

func (h *importHistory) step(cl *client) {
	h.mu.Lock()
	run := &importRun{prefix: h.key(fmt.Sprint(len(h.runs), "/"))}
	h.runs = append(h.runs, run)
	h.mu.Unlock()

	ctx, cancel := cl.opContext()
	defer cancel()
	rows := 2 + cl.rnd.Int64N(10)
	err := bulk.Run(ctx, cl.anyDB(), func(_ context.Context, w *bulk.Writer) error {
		for row := range rows {
			if err := w.Put(run.key(row), nil); err != nil {
				return err
			}
			time.Sleep(time.Duration(cl.rnd.IntN(500)) * time.Microsecond) // so that there are several batches
		}
		return nil
	})
	h.record(run, rows, err)
}

// record notes the result of a run that had the given number of rows.
func (h *importHistory) record(run *importRun, rows int64, err error) {
	if err == nil {
		run.committed = rows
		h.wrote(nil)
		return
	}

	failure, ok := errors.AsType[*bulk.Error](err)
	if !ok {
		h.failf("the run %s has failed without a bulk.Error: %v", run.prefix, err)
		return
	}

	run.committed = failure.Committed
	run.unknown = failure.Unknown
	// otherwise the deadline came between two batches
	if _, hasWritten := errors.AsType[*skiff.Error](err); hasWritten {
		h.wrote(failure.Err)
	}
}

func (h *importHistory) check(ctx context.Context) {
	snapshot, err := h.nodes.Client().WithContext(ctx).GetSnapshot()
	if err != nil {
		h.failf("open a snapshot: %v", err)
		return
	}
	defer snapshot.Release()

	versions := map[string]uint64{}
	for row, err := range snapshot.ScanVersioned(ctx, util.BytesPrefix(h.key(""))) {
		if err != nil {
			h.failf("read the rows: %v", err)
			return
		}
		versions[string(row.Key)] = row.Version
	}

	for _, run := range h.runs {
		h.checkRun(run, versions)
	}
	for key := range versions {
		h.failf("no prefix: %s exists without the row before it", key)
		return
	}
}

// checkRun checks the rows of a run up to the first that is missing, and removes them from versions.
func (h *importHistory) checkRun(run *importRun, versions map[string]uint64) {
	var stored []uint64
	for {
		key := string(run.key(int64(len(stored))))
		version, exists := versions[key]
		if !exists {
			break
		}
		stored = append(stored, version)
		delete(versions, key)
	}

	if !slices.IsSorted(stored) {
		h.failf("out of order: the rows of %s have the versions %v", run.prefix, stored)
	}
	if n := int64(len(stored)); n != run.committed && n != run.committed+run.unknown {
		h.failf("wrong prefix: %s has %d rows, but a client was told of %d, and possibly %d more",
			run.prefix, n, run.committed, run.unknown)
	}
}
