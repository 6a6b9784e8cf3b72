package link_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// history has the users' operations in TestRandomHistories, and checks the clusters against them.
type history struct {
	t         *testing.T
	dbs       []*skiff.DB
	sites     []string      // the clusters' ids
	tolerance time.Duration // by which a link can misjudge the time of a write
	lossy     bool          // deletions can lose their time

	mu  sync.Mutex
	ops map[string][]*operation // by unit, in the order in which they began
}

type operation struct {
	cluster      int
	remove       bool
	begun, ended time.Time
	version      uint64 // 0 until it is acknowledged; for a counter or set, that of crdt
	value        string // empty if it only rewrote a counter or set
	crdt         []byte // the counter or set after the operation
}

func (op *operation) String() string {
	if op.remove {
		return fmt.Sprintf("the deletion of version %d in cluster %d", op.version, op.cluster)
	}
	return fmt.Sprintf("the write %q of version %d in cluster %d", op.value, op.version, op.cluster)
}

func newHistory(t *testing.T, clusters []*skifftest.Cluster, lossy bool) *history {
	h := &history{t: t, ops: map[string][]*operation{}, lossy: lossy, tolerance: 10 * time.Millisecond}
	if lossy {
		h.tolerance = 2 * time.Second // see DB.TimeOf
	}

	for _, c := range clusters {
		h.addCluster(c)
	}
	return h
}

// addCluster must not be called while checkProgress runs.
func (h *history) addCluster(c *skifftest.Cluster) {
	db := c.Client().WithContext(h.t.Context())
	require.NoError(h.t, link.CleanTombstones(h.t.Context(), db, link.Options{})) // creates the id
	h.dbs, h.sites = append(h.dbs, db), append(h.sites, siteIDs(h.t, db)...)
}

func (h *history) begin(cluster int, unit string, remove bool) *operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	op := &operation{cluster: cluster, remove: remove, begun: time.Now()}
	h.ops[unit] = append(h.ops[unit], op)
	return op
}

func (h *history) acknowledge(op *operation, version uint64, value string, crdt []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	op.ended, op.version, op.value, op.crdt = time.Now(), version, value, crdt
}

// mayBeDeleted reports whether a deletion may have followed a write, or won against it.
func (h *history) mayBeDeleted(unit string, write operation) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.ops[unit], func(op *operation) bool {
		return op.remove && (op.ended.IsZero() || op.ended.Add(h.tolerance).After(write.begun))
	})
}

// lastWrites returns a cluster's last write to each unit up to a version.
func (h *history) lastWrites(cluster int, upTo uint64) map[string]operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := map[string]operation{}
	for unit, ops := range h.ops {
		for _, op := range ops {
			if op.cluster == cluster && !op.remove && last[unit].version < op.version && op.version <= upTo {
				last[unit] = *op
			}
		}
	}
	return last
}

// versionAt returns the version of the last write that a cluster acknowledged before a time.
func (h *history) versionAt(cluster int, at time.Time) (version uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, ops := range h.ops {
		for _, op := range ops {
			if op.cluster == cluster && op.ended.Before(at) {
				version = max(version, op.version)
			}
		}
	}
	return version
}

// checkProgress checks the invariant for each cursor and each knowledge that a cluster stores.
func (h *history) checkProgress(ctx context.Context, i int) {
	options := []skiff.WatchOption{skiff.WithState(), skiff.AndRange(util.BytesPrefix([]byte("knowledge/")))}
	for ctx.Err() == nil { // a truncated history stops the watch
		for commit := range h.dbs[i].Extension("link").Watch(ctx, util.BytesPrefix([]byte("progress/")), options...) {
			for _, c := range commit.Changes {
				h.checkStored(i, string(c.Key), c.Value)
			}
		}
	}
}

func (h *history) checkStored(i int, key string, stored []byte) {
	var progress struct{ Version uint64 }
	var knowledge map[string]map[string]uint64
	if rest, isCursor := strings.CutPrefix(key, "progress/"); isCursor {
		peer, _, _ := strings.Cut(rest, "/")
		h.noErr(json.Unmarshal(stored, &progress))
		h.checkMerged("cursor", i, slices.Index(h.sites, peer), progress.Version)
		return
	}

	h.noErr(json.Unmarshal(stored, &knowledge))
	for source, version := range knowledge[h.sites[i]] { // the other rows are copies of earlier ones
		h.checkMerged("knowledge", slices.Index(h.sites, source), i, version)
	}
}

// checkMerged checks that the target has merged the source's writes up to a version.
func (h *history) checkMerged(claim string, source, target int, upTo uint64) {
	for unit, write := range h.lastWrites(source, upTo) {
		if !h.hasMerged(target, unit, write, claim != "knowledge") && !h.mayBeDeleted(unit, write) {
			h.t.Errorf("the invariant is broken: the %s says that cluster %d has merged cluster %d up to version %d, "+
				"but it lacks %s of version %d",
				claim, target, source, upTo, unit, write.version)
		}
	}
}

// hasMerged reports whether a cluster's state supersedes a write. Only a direct neighbour must have
// the write's dot: a write that loses a conflict is not forwarded.
func (h *history) hasMerged(target int, unit string, write operation, neighbour bool) bool {
	key, recordKey := unit, "record/k="+unit
	if isGroup(unit) {
		key, recordKey = unit+"a", "record/g="+unit
	}
	current := h.get(h.dbs[target], key)
	if current == nil {
		return false
	}

	if write.crdt != nil {
		v, err := resolveByKind(h.t.Context(), link.Conflict{
			Key: []byte(unit),
			A:   link.Version{Value: current},
			B:   link.Version{Value: write.crdt},
		})
		return err == nil && bytes.Equal(v.Value, current)
	}

	if target == write.cluster {
		return true
	}
	var record struct {
		Writes map[string]uint64
		Time   int64
	}
	if json.Unmarshal(h.get(h.dbs[target].Extension("link"), recordKey), &record) != nil {
		return false
	}
	if neighbour {
		return record.Writes[h.sites[write.cluster]] >= write.version
	}
	return kindOf(unit) == greatest || kindOf(unit) == greatGroup ||
		time.UnixMicro(record.Time).Add(h.tolerance).After(write.begun)
}

func (h *history) get(db *skiff.DB, key string) []byte {
	value, err := db.Get([]byte(key), nil)
	if !errors.Is(err, leveldb.ErrNotFound) {
		h.noErr(err)
	}
	return value
}

func (h *history) noErr(err error) {
	if err != nil {
		h.t.Error(err)
	}
}

// checkResult checks the content to which the clusters have converged.
func (h *history) checkResult() {
	if ids := siteIDs(h.t, h.dbs...); !slices.Equal(ids, h.sites) {
		h.t.Errorf("the site ids are %q, want them unchanged: %q", ids, h.sites)
	}

	for i := range h.dbs {
		for unit, write := range h.lastWrites(i, 1<<62) {
			if !h.hasMerged(0, unit, write, false) && !h.mayBeDeleted(unit, write) {
				h.t.Errorf("an acknowledged write is lost: %s of version %d in cluster %d", unit, write.version, i)
			}
		}
	}

	for unit, ops := range h.ops {
		got := h.get(h.dbs[0], unit)
		switch last := ops[len(ops)-1]; kindOf(unit) {
		case counter:
			additions := len(slices.DeleteFunc(slices.Clone(ops), func(op *operation) bool { return op.value == "" }))
			if sum, err := link.Sum(got); !isDeletable(unit) && (err != nil || sum != int64(additions)) {
				h.t.Errorf("counter %s is %d after %d additions: %v", unit, sum, additions, err)
			}
		case singleWriter:
			if last.remove != (got == nil) || !last.remove && string(got) != last.value {
				h.t.Errorf("%s is %q, but the last operation of its only writer was %v", unit, got, last)
			}
		case latest:
			h.checkLastWriterWins(unit, ops, got)
		case latestGroup:
			h.checkLastWriterWins(unit, ops, h.get(h.dbs[0], unit+"a"))
			if a, b := h.get(h.dbs[0], unit+"a"), h.get(h.dbs[0], unit+"b"); b != nil && !bytes.Equal(a, b) {
				h.t.Errorf("group %s mixes two writes: %q and %q", unit, a, b)
			}
		}
	}
}

// checkLastWriterWins checks that no operation began after the one that has won.
func (h *history) checkLastWriterWins(unit string, ops []*operation, got []byte) {
	// A deletion in a gap has no time, and a link cannot see that a group was created and deleted.
	timedDeletions := !h.lossy && !isGroup(unit)

	var won time.Time
	for _, op := range ops {
		if (op.remove && got == nil || !op.remove && op.value == string(got)) && op.ended.After(won) {
			won = op.ended
		}
	}

	for _, op := range ops {
		if op.begun.After(won.Add(h.tolerance)) && (timedDeletions || !op.remove && !h.mayBeDeleted(unit, *op)) {
			h.t.Errorf("%s is %q, although %v came later", unit, got, op)
			return
		}
	}
}
