package outbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

func neverConnect(context.Context) (*skiff.DB, error) { return nil, errOffline }

// backlogOf returns the directory of a closed outbox whose events are all in its journal.
func backlogOf(t *testing.T, events []string) string {
	t.Helper()
	dir := t.TempDir()
	b, err := Open(dir, neverConnect, Options{Prefix: []byte("e/")})
	require.NoError(t, err)
	put(t, b, events...)
	closed(t, b)
	return dir
}

// hundredEvents returns events of the given size that do not compress, and start with "<000>".
func hundredEvents(size int) (events []string) {
	for i := range 100 {
		event := fmt.Sprintf("<%03d>", i)
		for len(event) < size {
			event += fmt.Sprintf("%x", rand.Uint64())
		}
		events = append(events, event)
	}
	return events
}

// changeFile changes the only file of dir that matches pattern, and returns its path and content.
func changeFile(t *testing.T, dir, pattern string, change func([]byte) []byte) (string, []byte) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(paths) != 1 {
		t.Fatalf("got the files %q, %v, want one", paths, err)
	}

	data, err := os.ReadFile(paths[0])
	require.NoError(t, err)
	data = change(data)
	require.NoError(t, os.WriteFile(paths[0], data, 0o600))
	return paths[0], data
}

func flipAt(text string) func([]byte) []byte {
	return func(data []byte) []byte {
		data[bytes.Index(data, []byte(text))] ^= 1
		return data
	}
}

func dumped(dir string) (events []string, err error) {
	err = Dump(dir, func(_, event []byte) error {
		events = append(events, string(event))
		return nil
	})
	return events, err
}

func TestIntactEventsOfDamagedJournalArrive(t *testing.T) {
	for _, test := range []struct {
		name     string
		size     int
		change   func([]byte) []byte
		from, to int   // the events that are gone
		lost     int64 // how many of them the outbox can count
		torn     bool  // no copy is kept
	}{
		{name: "a bit of the tenth event", change: flipAt("<009>"), from: 9, to: 10, lost: 1},
		{name: "an event that spans blocks", size: 40 << 10, change: flipAt("<009>"), from: 9, to: 10, lost: 1},
		{name: "the first record, which begins the part", change: flipAt("e/")},
		{name: "the length of the first record", change: func(data []byte) []byte {
			data[5] ^= 0x40
			return data
		}},
		{name: "zeros", from: 20, to: 51, lost: 31, change: func(data []byte) []byte {
			clear(data[bytes.Index(data, []byte("<020>")) : bytes.Index(data, []byte("<050>"))+1])
			return data
		}},
		{name: "the last event", change: flipAt("<099>"), from: 99, to: 100},
		{name: "a torn last write", from: 99, to: 100, torn: true, change: func(data []byte) []byte {
			return data[:len(data)-10]
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.size > 0 {
				testmode.OnlyFull(t)
			}
			bubble(t, func(t *testing.T, c *skifftest.Cluster) {
				events := hundredEvents(test.size)
				dir := backlogOf(t, events)
				journal, damaged := changeFile(t, dir, "*.log", test.change)
				want := slices.Delete(events, test.from, test.to)

				if got, err := dumped(dir); !slices.Equal(got, want) || errors.Is(err, skiff.ErrCorrupt) == test.torn {
					t.Errorf("Dump: got %d events, %v, want %d, and ErrCorrupt unless torn", len(got), err, len(want))
				}

				// The first Open, as by "outbox status", delivers nothing. The report must outlast it.
				b, err := Open(dir, neverConnect, Options{})
				require.NoError(t, err)
				closed(t, b)

				b, err = Open(dir, newPlace(t, c).connect, Options{})
				require.NoError(t, err)
				defer closed(t, b)
				time.Sleep(time.Second)
				put(t, b, "new")
				flushed(t, b)

				if got := strings.Fields(arrived(t, c.Client(), "e/")); !slices.Equal(got, append(want, "new")) {
					t.Errorf("got %d events, want %d and the new one", len(got), len(want))
				}
				s := b.Status()
				if s.Lost != test.lost || s.Pending != 0 || s.Bytes != 0 || (s.Damaged == "") != test.torn {
					t.Errorf("got %+v, want %d lost, none pending, and a copy unless torn", s, test.lost)
				}
				if kept, err := os.ReadFile(journal + ".damaged"); !test.torn && !bytes.Equal(kept, damaged) {
					t.Errorf("the copy differs from the damaged journal: %v", err)
				}
			})
		})
	}
}

// Without their part, the new events of a copy would count as the original's, which are delivered.
func TestCopyLosesTheStartOfItsPart(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		dir, copied, p := t.TempDir(), t.TempDir(), newPlace(t, c)
		b, err := Open(dir, p.connect, Options{Prefix: []byte("part/")})
		require.NoError(t, err)
		put(t, b, "a")
		flushed(t, b)
		require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
		put(t, b, "b", "c")
		flushed(t, b)
		closed(t, b)

		time.Sleep(time.Second)
		b, err = Open(copied, neverConnect, Options{})
		require.NoError(t, err)
		put(t, b, "x")
		closed(t, b)
		changeFile(t, copied, "*.log", flipAt("part/"))

		b, err = Open(copied, p.connect, Options{})
		require.NoError(t, err)
		defer closed(t, b)
		flushed(t, b)
		if got := arrived(t, c.Client(), ""); got != "a b c x" {
			t.Errorf("got events %s, want 'a b c x'", got)
		}
	})
}

// 0.19.0 wrote a part only once, so damage can lose it.
func TestEventsWithoutAnyPartArrive(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		dir := backlogOf(t, []string{"a", "b"})
		db, err := leveldb.OpenFile(dir, nil)
		require.NoError(t, err)
		require.NoError(t, errors.Join(db.Delete(numberedKey(partPrefix, 1), nil), db.Close()))

		b, err := Open(dir, newPlace(t, c).connect, Options{})
		require.NoError(t, err)
		defer closed(t, b)
		put(t, b, "c")
		flushed(t, b)
		if got := arrived(t, c.Client(), "e/"); got != "a b c" {
			t.Errorf("got events %s, want 'a b c'", got)
		}
	})
}

// An event can contain a journal. Its records are not the outbox's own.
func TestJournalInsideDamagedEventIsIgnored(t *testing.T) {
	bubble(t, func(t *testing.T, _ *skifftest.Cluster) {
		other := t.TempDir()
		db, err := leveldb.OpenFile(other, nil)
		require.NoError(t, err)
		var many leveldb.Batch
		for range 5000 {
			many.Delete(nil)
		}
		require.NoError(t, errors.Join(db.Write(&many, nil), db.Put([]byte("foreign"), nil, nil), db.Close()))
		_, journal := changeFile(t, other, "*.log", func(data []byte) []byte { return data })

		dir := backlogOf(t, []string{"a", "<b>" + string(journal[len(journal)-50:]), "c"})
		changeFile(t, dir, "*.log", flipAt("<b>"))
		if got, err := dumped(dir); fmt.Sprint(got) != "[a c]" || !errors.Is(err, skiff.ErrCorrupt) {
			t.Errorf("got %q, %v, want a, c and ErrCorrupt", got, err)
		}
	})
}

func TestDeletedJournalIsRefused(t *testing.T) {
	bubble(t, func(t *testing.T, _ *skifftest.Cluster) {
		dir := backlogOf(t, []string{"a"})
		b, err := Open(dir, neverConnect, Options{}) // moves "a" into a table
		require.NoError(t, err)
		put(t, b, "b")
		closed(t, b)
		journal, data := changeFile(t, dir, "*.log", func(data []byte) []byte { return data })
		require.NoError(t, os.Remove(journal))

		_, err = Open(dir, neverConnect, Options{})
		if !errors.Is(err, skiff.ErrCorrupt) || !strings.Contains(err.Error(), journal) {
			t.Fatalf("got %v, want ErrCorrupt for %s", err, journal)
		}
		if got, err := dumped(dir); fmt.Sprint(got) != "[a]" || !errors.Is(err, skiff.ErrCorrupt) {
			t.Errorf("Dump: got %q, %v, want a and ErrCorrupt", got, err)
		}

		for pending, content := range map[int64][]byte{1: nil, 2: data} { // the two ways on that the error names
			again := t.TempDir()
			require.NoError(t, os.CopyFS(again, os.DirFS(dir)))
			require.NoError(t, os.WriteFile(filepath.Join(again, filepath.Base(journal)), content, 0o600))
			b, err := Open(again, neverConnect, Options{})
			require.NoError(t, err)
			if b.Pending() != pending {
				t.Errorf("got %d pending events, want %d", b.Pending(), pending)
			}
			closed(t, b)
		}
	})
}

func TestDamagedTableBlocksAndIsDumped(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		events := hundredEvents(4 << 10)
		dir := backlogOf(t, events)
		b, err := Open(dir, neverConnect, Options{}) // moves the events into a table
		require.NoError(t, err)
		closed(t, b)
		changeFile(t, dir, "*.ldb", func(data []byte) []byte {
			data[len(data)/2] ^= 1
			return data
		})

		b, err = Open(dir, newPlace(t, c).connect, Options{})
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := b.Flush(ctx); !errors.Is(err, skiff.ErrCorrupt) || b.Status().Lost != 0 {
			t.Errorf("got %v and %+v, want ErrCorrupt and nothing given up", err, b.Status())
		}
		if err := b.Close(); err != nil && !errors.Is(err, skiff.ErrCorrupt) { // from a compaction, if one ran
			t.Errorf("Close: got %v, want nil or ErrCorrupt", err)
		}

		got, err := dumped(dir)
		if !errors.Is(err, skiff.ErrCorrupt) || len(got) < 90 || len(got) > 99 || got[len(got)-1] != events[99] {
			t.Errorf("Dump: got %d events, %v, want all but one block's, and ErrCorrupt", len(got), err)
		}
	})
}

func TestFilesArePrivate(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no modes")
	}

	bubble(t, func(t *testing.T, _ *skifftest.Cluster) {
		dir := backlogOf(t, []string{"a"})
		wantPrivate := func() (paths []string) {
			paths, _ = filepath.Glob(filepath.Join(dir, "*"))
			for _, path := range paths {
				if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
					t.Errorf("%s: got %v, %v, want mode 0600", path, info.Mode(), err)
				}
			}
			return paths
		}

		for _, path := range wantPrivate() { // as 0.19.0 has left them
			require.NoError(t, os.Chmod(path, 0o644))
		}
		b, err := Open(dir, neverConnect, Options{})
		require.NoError(t, err)
		put(t, b, strings.Repeat("b", 1<<20), strings.Repeat("c", 1<<20))
		closed(t, b)
		if len(wantPrivate()) < 5 {
			t.Error("the directory has too few files")
		}
	})
}

func TestSkipDeletesOnlyTheRejectedEvent(t *testing.T) {
	testmode.OnlyFull(t)
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		b := p.open(Options{MaxEvent: 64 << 20})
		large := strings.Repeat("x", 9<<20)
		keys := put(t, b, "a", large, "b", large, "c")
		closed(t, b)
		p.offline.Store(false)

		b = p.open(Options{Skip: keys[:2]})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := b.Flush(ctx); !errors.Is(err, skiff.ErrTooLarge) || b.Pending() != 2 {
			t.Errorf("got %v and %d pending events, want ErrTooLarge and 2", err, b.Pending())
		}
		closed(t, b)

		b = p.open(Options{Skip: keys[3:4]})
		defer closed(t, b)
		flushed(t, b)
		if got := arrived(t, c.Client(), ""); got != "a b c" || b.Status().Lost != 0 {
			t.Errorf("got events %.20s and %+v, want 'a b c' and none lost", got, b.Status())
		}
	})
}

// Open reads the counters, which follow the events in the table.
func TestDamagedCountersAreCorruption(t *testing.T) {
	bubble(t, func(t *testing.T, _ *skifftest.Cluster) {
		dir := backlogOf(t, []string{"a"})
		b, err := Open(dir, neverConnect, Options{}) // moves all keys into one block of a table
		require.NoError(t, err)
		closed(t, b)
		table, _ := changeFile(t, dir, "*.ldb", func(data []byte) []byte {
			data[0] ^= 1
			return data
		})

		_, err = Open(dir, neverConnect, Options{})
		if !errors.Is(err, skiff.ErrCorrupt) || !strings.Contains(err.Error(), table) {
			t.Errorf("got %v, want ErrCorrupt for %s", err, table)
		}
	})
}

func TestUndecodableEventIsCorruption(t *testing.T) {
	if _, err := decodeEvent(numberedKey(eventPrefix, 1), []byte("short")); !errors.Is(err, skiff.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}
