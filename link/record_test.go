package link

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/skifftest"
)

// A write of the link between the reads of a value and its record does not look like a user's. The watch skips
// the link's own writes, so a change that was postponed for one would never be reconciled.
func TestOwnWriteDuringALoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster, u := skifftest.New(t, 1), unit{name: "k"}
		cluster.SetLinks(skifftest.Link{Delay: time.Millisecond, Jitter: 10 * time.Millisecond})
		s, err := openSite(t.Context(), cluster.Client())
		clustertest.NoErr(t, err)
		writing, done := context.WithCancel(t.Context())
		var reader sync.WaitGroup
		defer reader.Wait()
		defer done()
		reader.Go(func() {
			for writing.Err() == nil {
				if _, err := s.loadStable(t.Context(), u); err != nil {
					t.Error(err)
					return
				}
			}
		})
		for i := range uint64(20) {
			h, err := s.read(t.Context(), u)
			clustertest.NoErr(t, err)
			value := fmt.Append(nil, i)
			_, err = s.store(t.Context(), u, h, state{record{Writes: writes{"other": i + 1}, Sum: sumOf(value)}, value})
			clustertest.NoErr(t, err)
		}
	})
}

// The link skips its own write, unless that hides a user's change in the same batch.
func TestOwnWriteIsSkippedOnlyAlone(t *testing.T) {
	commit := func(version uint64, deleted bool) skiff.Commit {
		return skiff.Commit{Version: version, Changes: []skiff.Change{{Key: []byte("k"), Version: version, Deleted: deleted}}}
	}
	for name, c := range map[string]struct {
		batch   []skiff.Commit
		skipped bool
	}{
		"alone":            {[]skiff.Commit{commit(6, false)}, true},
		"after a put":      {[]skiff.Commit{commit(5, false), commit(6, false)}, false},
		"after a deletion": {[]skiff.Commit{commit(5, true), commit(6, false)}, false},
		"before a put":     {[]skiff.Commit{commit(6, false), commit(7, false)}, false},
	} {
		l, u := new(link), unit{name: "k"}
		l.a.remember(u, 6)
		if got := l.a.wrote(u, l.changesOf(c.batch)[u]); got != c.skipped {
			t.Errorf("%s: skipped is %v", name, got)
		}
	}
}

// Knowledge stops before a postponed unit until that is reconciled, also if an earlier run may have postponed it.
func TestDeliveredUpTo(t *testing.T) {
	s := side{opened: 10, waiting: map[unit]uint64{}}
	for _, batch := range []struct {
		key           string
		waits         bool
		version, want uint64
	}{
		{"a", false, 5, 0}, // before the version at which this run began
		{"b", true, 12, 0}, // the batch starts before it
		{"b", false, 14, 14},
		{"c", true, 16, 14},
		{"c", true, 18, 14},
		{"d", true, 20, 14},
		{"c", false, 22, 18},
		{"d", false, 24, 24},
	} {
		s.noteWaiting(map[unit]*change{{name: batch.key}: {waits: batch.waits}})
		s.reached.Version = batch.version
		if got := s.deliveredUpTo(batch.version); got != batch.want {
			t.Errorf("at version %d, the other cluster has everything up to %d, want %d", batch.version, got, batch.want)
		}
	}
}
