package outbox

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

func TestPutFailsWithoutItsJournal(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(journal string) error{
		"deleted":           os.Remove,
		"directory deleted": func(journal string) error { return os.RemoveAll(filepath.Dir(journal)) },
		"rotated like a log": func(journal string) error {
			return errors.Join(os.Rename(journal, journal+".1"), os.WriteFile(journal, nil, 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, c *skifftest.Cluster) {
				p, dir := newPlace(t, c), t.TempDir()
				p.offline.Store(true)
				b, err := Open(dir, p.connect, Options{})
				require.NoError(t, err)
				defer closed(t, b)
				put(t, b, "before")

				journals, _ := filepath.Glob(filepath.Join(dir, "*.log"))
				require.NoError(t, damage(journals[0]))
				for range 2 {
					if _, err := b.Put(t.Context(), []byte("after")); !errors.Is(err, errJournalGone) {
						t.Errorf("got %v, want %v", err, errJournalGone)
					}
				}

				p.offline.Store(false)
				flushed(t, b)
				if got := arrived(t, c.DB(0), ""); got != "before" {
					t.Errorf("the cluster has %q, want the acknowledged event", got)
				}
			})
		})
	}
}

func TestPutOutlivesFullJournals(t *testing.T) {
	t.Parallel()
	b, err := Open(t.TempDir(), func(context.Context) (*skiff.DB, error) { return nil, errOffline }, Options{})
	require.NoError(t, err)
	defer closed(t, b)

	first, event := b.spool.journal.number, strings.Repeat("x", 1<<20)
	for range 4 * groupBytes / len(event) {
		put(t, b, event)
	}
	if b.spool.journal.number == first {
		t.Error("goleveldb has replaced no journal")
	}
}
