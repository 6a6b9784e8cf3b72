package storage

import (
	"bytes"
	"errors"
	"slices"
	"syscall"
	"testing"
)

// limitedFile is a fake file on a disk with limited free space.
type limitedFile struct {
	room   int
	data   []byte
	writes []int // the size of each write
	synced int
	closed bool
}

func (f *limitedFile) Write(b []byte) (int, error) {
	if len(f.data)+len(b) > f.room {
		return 0, syscall.ENOSPC
	}
	f.data, f.writes = append(f.data, b...), append(f.writes, len(b))
	return len(b), nil
}

func (f *limitedFile) Sync() error  { f.synced = len(f.data); return nil }
func (f *limitedFile) Close() error { f.closed = true; return nil }

// A table is written to its file in large parts, and completely before the sync. A full disk is
// reported, but never by Close.
func TestTableWriter(t *testing.T) {
	const rest = 1000
	content := bytes.Repeat([]byte("0123456789"), tableBufferSize)[:2*tableBufferSize+rest]
	for name, c := range map[string]struct {
		room    int
		dropped bool // closed without a sync
		fails   string
	}{
		"enough room":                    {room: len(content)},
		"no room for a part":             {room: tableBufferSize, fails: "Write"},
		"no room for the rest":           {room: 2 * tableBufferSize, fails: "Sync"},
		"dropped, with no room for more": {room: 2 * tableBufferSize, dropped: true},
	} {
		t.Run(name, func(t *testing.T) {
			file := &limitedFile{room: c.room}
			w, failed := newTableWriter(file), ""
			note := func(call string, err error) {
				if errors.Is(err, syscall.ENOSPC) {
					failed += call
				}
			}

			for block := range slices.Chunk(content, 16_500) {
				if failed == "" {
					_, err := w.Write(block)
					note("Write", err)
				}
			}
			if failed == "" && !c.dropped {
				note("Sync", w.Sync())
			}
			note("Close", w.Close())

			if failed != c.fails || !file.closed {
				t.Fatalf("%q failed, want %q; closed: %v", failed, c.fails, file.closed)
			}
			if failed != "" || c.dropped {
				return
			}

			if !bytes.Equal(file.data, content) {
				t.Errorf("the file's %d bytes differ from the %d that were written", len(file.data), len(content))
			}
			if want := []int{tableBufferSize, tableBufferSize, rest}; !slices.Equal(file.writes, want) {
				t.Errorf("the file was written in parts of %v, want %v", file.writes, want)
			}
			if file.synced != len(content) {
				t.Errorf("%d bytes were synced, want %d", file.synced, len(content))
			}
		})
	}
}
