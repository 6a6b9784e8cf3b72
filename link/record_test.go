package link

import (
	"context"
	"errors"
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
			_, err = s.store(t.Context(), u, h, state{record{Writes: versionVector{"other": i + 1}, Sum: hashOf(value)}, value})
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
		l.a.noteOwnWrite(u, 6)
		if got := l.a.isOwnWrite(u, l.changesOf(c.batch)[u]); got != c.skipped {
			t.Errorf("%s: skipped is %v", name, got)
		}
	}
}

// An overwritten put is recorded, unless the key was deleted later: the missing record may then be a tombstone that has expired.
func TestOverwrittenPutIsRecorded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, a, b := t.Context(), skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		clustertest.NoErr(t, Sync(ctx, a, b, Options{}))
		l, err := open(ctx, a, b, Options{})
		clustertest.NoErr(t, err)
		for name, want := range map[string]error{"rewritten": nil, "deleted": skiff.ErrConflict} {
			key := []byte(name)
			version, err := a.PutIfAbsent(ctx, key, []byte("old"))
			clustertest.NoErr(t, err)
			if want != nil {
				clustertest.NoErr(t, a.Delete(key, nil))
			}
			clustertest.NoErr(t, a.Put(key, []byte("new"), nil))
			c := &change{version: version, time: time.Now(), value: []byte("old")}
			if _, err := l.signChange(ctx, unit{name: name}, &l.a, storedState{}, c); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", name, err, want)
			}
		}
	})
}
