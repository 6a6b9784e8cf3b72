package mirror_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
)

// The database has goleveldb's default options, which skip a damaged part of the journal.
func TestLevelDBWithHoleInItsJournal(t *testing.T) {
	testmode.OnlyFull(t)
	for _, page := range []int{0, 3, 20} {
		t.Run(fmt.Sprint("page ", page), func(t *testing.T) {
			run(t, 1, func(p *pair) {
				t, dir := p.t, p.t.TempDir()
				defer time.Sleep(2 * time.Second) // a goleveldb goroutine exits a second after Close
				once := mirror.Options{Once: true}
				db, err := leveldb.OpenFile(dir, nil)
				require.NoError(t, err)
				for i := range 40 {
					p.put(p.source, fmt.Sprint(i), strings.Repeat("v", 4000))
					require.NoError(t, mirror.Run(p.ctx, p.source, mirror.LevelDB(db), once))
				}
				require.NoError(t, db.Close())

				journals, _ := filepath.Glob(filepath.Join(dir, "*.log"))
				data, err := os.ReadFile(journals[0])
				require.NoError(t, err)
				clear(data[page<<12:][:1<<12])
				require.NoError(t, os.WriteFile(journals[0], data, 0o600))

				db, err = leveldb.OpenFile(dir, nil)
				require.NoError(t, err)
				defer db.Close()
				target := mirror.LevelDB(db)
				if err := mirror.Promote(p.ctx, target, nil, false); !errors.Is(err, mirror.ErrIncomplete) {
					t.Fatalf("Promote: got %v, want ErrIncomplete", err)
				}

				require.NoError(t, mirror.Run(p.ctx, p.source, target, once))
				require.NoError(t, mirror.Promote(p.ctx, target, nil, false))
				got, want := pairsOf(t, db.NewIterator(nil, nil)), pairsOf(t, p.source.NewIterator(nil, nil))
				if !maps.Equal(got, want) {
					t.Errorf("the promoted copy has %d keys, want the source's %d", len(got), len(want))
				}
			})
		})
	}
}

func TestBatchNumbersDoNotCountAsCopiedKeys(t *testing.T) {
	run(t, 1, func(p *pair) {
		defer time.Sleep(2 * time.Second) // a goleveldb goroutine exits a second after Close
		db, err := leveldb.OpenFile(p.t.TempDir(), nil)
		require.NoError(p.t, err)
		defer db.Close()

		p.put(p.source, "k", "v")
		var keys int64
		o := mirror.Options{Once: true, OnProgress: func(s mirror.Status) { keys = s.Keys }}
		require.NoError(p.t, mirror.Run(p.ctx, p.source, mirror.LevelDB(db), o))
		if keys != 1 {
			p.t.Errorf("got %d copied keys, want 1", keys)
		}
	})
}

// The position is lost with the writes that it covers.
func TestLevelDBWithoutItsJournal(t *testing.T) {
	run(t, 1, func(p *pair) {
		t, dir := p.t, p.t.TempDir()
		defer time.Sleep(2 * time.Second) // a goleveldb goroutine exits a second after Close
		catchUp := func() {
			db, err := leveldb.OpenFile(dir, nil)
			require.NoError(t, err)
			defer db.Close()

			require.NoError(t, mirror.Run(p.ctx, p.source, mirror.LevelDB(db), mirror.Options{Once: true}))
			r, err := mirror.Verify(p.ctx, p.source, mirror.LevelDB(db), mirror.Options{})
			if err != nil || r.Wrong+r.Extra+r.Changing > 0 {
				t.Fatalf("the copy differs: %+v, %v", r, err)
			}
		}

		for i := range 3 {
			p.put(p.source, fmt.Sprint(i), "v")
			catchUp()
			journals, _ := filepath.Glob(filepath.Join(dir, "*.log"))
			require.NoError(t, os.Remove(journals[0]))
			catchUp()
		}
	})
}
