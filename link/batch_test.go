package link

import (
	"testing"

	"github.com/skiffdb/skiff"
)

// The link skips its own write, unless that hides a user's change in the same batch.
func TestOwnWriteIsSkippedOnlyAlone(t *testing.T) {
	commit := func(version uint64, deleted bool) skiff.Commit {
		return skiff.Commit{
			Version: version,
			Changes: []skiff.Change{{Key: []byte("k"), Version: version, Deleted: deleted}},
		}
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
		l, key := new(link), keyOrGroup{name: "k"}
		l.local.noteOwnWrite(key, 6)
		if got := l.local.isOwnWrite(key, l.latestChanges(c.batch, false)[key]); got != c.skipped {
			t.Errorf("%s: skipped is %v, want %v", name, got, c.skipped)
		}
	}
}
