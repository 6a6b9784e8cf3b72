package storage

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"
	"golang.org/x/sys/unix"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Writes succeed and are complete even if the kernel does not support early write-back for the
// file, as for a pipe.
func TestWriteBack(t *testing.T) {
	content := bytes.Repeat([]byte("0123456789"), writeBackSize/3)
	for _, kind := range []storage.FileType{storage.TypeJournal, storage.TypeTable} {
		f, err := os.Create(filepath.Join(t.TempDir(), "file"))
		require.NoError(t, err)
		r, pipe, err := os.Pipe()
		require.NoError(t, err)
		go func() { _, _ = io.Copy(io.Discard, r) }() // returns when the pipe is closed

		for _, file := range []*os.File{f, pipe} {
			w := writeBack(file, storage.FileDesc{Type: kind})
			w.(*writeBackWriter).journalStart = time.Time{} // skip journalWriteBackDelay
			for rest := content; len(rest) > 0; {
				n, err := w.Write(rest[:min(len(rest), 100_000)])
				require.NoError(t, err)
				rest = rest[n:]
			}
			if early := w.(*writeBackWriter).supported; early != (file == f) {
				t.Errorf("%v: is %s written back: %v, want %v", kind, file.Name(), early, file == f)
			}
			require.NoError(t, w.Close())
		}

		got, err := os.ReadFile(f.Name())
		require.NoError(t, errors.Join(err, r.Close()))
		if !bytes.Equal(got, content) {
			t.Errorf("%v: %d bytes, want %d", kind, len(got), len(content))
		}
	}
}

func TestOnlySlowJournalsAreWrittenBack(t *testing.T) {
	for _, test := range []struct {
		name        string
		rate        int // bytes per second
		duration    time.Duration
		writtenBack bool
	}{
		{name: "slow", rate: 2 << 20, duration: 2 * time.Second, writtenBack: true},
		{name: "young", rate: 2 << 20, duration: time.Second / 2},
		{name: "fast", rate: 4 << 20, duration: 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, err := os.Create(filepath.Join(t.TempDir(), "file"))
			require.NoError(t, err)
			w := writeBack(f, storage.FileDesc{Type: storage.TypeJournal})
			writtenBack := false
			w.(*writeBackWriter).syncFileRange = func(int, int64, int64, int) error {
				writtenBack = true
				return nil
			}

			const writesPerSecond = 8
			for start := time.Now(); time.Since(start) < test.duration; {
				time.Sleep(time.Second / writesPerSecond)
				_, err := w.Write(make([]byte, test.rate/writesPerSecond))
				require.NoError(t, err)
			}

			if writtenBack != test.writtenBack {
				t.Errorf("is a %s journal written back: got %v, want %v", test.name, writtenBack, test.writtenBack)
			}
			require.NoError(t, w.Close())
		})
	}
}

// Any call of sync_file_range can turn out to be unsupported, but a failed write-back must not be
// mistaken for that.
func TestWriteBackErrors(t *testing.T) {
	for _, test := range []struct {
		name   string
		result func(call, flags int) error
		want   error
	}{
		{"gVisor", func(_, flags int) error { return when(flags == unix.SYNC_FILE_RANGE_WAIT_BEFORE, unix.EIO) }, nil},
		{"no waiting", func(_, flags int) error { return when(flags != unix.SYNC_FILE_RANGE_WRITE, unix.ENOSYS) }, nil},
		{"refused from the fourth call on", func(call, _ int) error { return when(call >= 4, unix.EOPNOTSUPP) }, nil},
		{"a disk error", func(call, _ int) error { return when(call == 3, unix.EIO) }, unix.EIO},
		{"a write-back that is denied", func(call, _ int) error { return when(call == 3, unix.EPERM) }, unix.EPERM},
	} {
		f, err := os.Create(filepath.Join(t.TempDir(), "file"))
		require.NoError(t, err)
		w, calls := writeBack(f, storage.FileDesc{Type: storage.TypeTable}), 0
		w.(*writeBackWriter).syncFileRange = func(_ int, _, _ int64, flags int) error { calls++; return test.result(calls, flags) }
		for i := 0; i < 5 && err == nil; i++ {
			_, err = w.Write(make([]byte, writeBackSize))
		}
		if !errors.Is(err, test.want) {
			t.Errorf("%s: %v, want %v", test.name, err, test.want)
		}
		require.NoError(t, w.Close())
	}
}

func when(fails bool, err error) error {
	if fails {
		return err
	}
	return nil
}
