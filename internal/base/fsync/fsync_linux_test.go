package fsync

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// tracedFile records the calls that a Syncer makes on a real file.
type tracedFile struct {
	*os.File
	t     *testing.T
	calls []string
}

func newTracedFile(t *testing.T) *tracedFile {
	file, err := os.Create(filepath.Join(t.TempDir(), "file"))
	require.NoError(t, err)
	t.Cleanup(func() { _ = file.Close() })
	return &tracedFile{File: file, t: t}
}

func (f *tracedFile) Sync() error {
	f.calls = append(f.calls, "fsync")
	return nil
}

func (f *tracedFile) SyscallConn() (syscall.RawConn, error) {
	conn, err := f.File.SyscallConn()
	return tracedConn{conn, f}, err
}

type tracedConn struct {
	syscall.RawConn
	file *tracedFile
}

// Control tells the two calls on a descriptor apart by their effect on the timestamp.
func (c tracedConn) Control(call func(fd uintptr)) error {
	f, old := c.file, time.Unix(1e9, 0)
	require.NoError(f.t, os.Chtimes(f.Name(), old, old))
	err := c.RawConn.Control(call)

	info, statErr := os.Stat(f.Name())
	require.NoError(f.t, statErr)
	if info.ModTime().Equal(old) {
		f.calls = append(f.calls, "fdatasync")
	} else {
		f.calls = append(f.calls, "touch")
	}
	return err
}

func TestCallsOfEachPlan(t *testing.T) {
	for _, c := range []struct {
		plan                   plan
		sync, syncData, commit []string
	}{
		{plan: plan{}, sync: []string{"fsync"}, syncData: []string{"fsync"}, commit: []string{"library"}},
		{
			plan:     plan{dataOnly: true},
			sync:     []string{"fsync"},
			syncData: []string{"fdatasync"},
			commit:   []string{"library"},
		},
		{
			plan:     plan{touch: true},
			sync:     []string{"touch", "fsync"},
			syncData: []string{"touch", "fsync"},
			commit:   []string{"touch", "library", "touch", "fsync"},
		},
		{
			plan:     plan{dataOnly: true, twice: true},
			sync:     []string{"fsync", "fdatasync"},
			syncData: []string{"fdatasync", "fdatasync"},
			commit:   []string{"library", "fdatasync"},
		},
		{
			plan:     plan{touch: true, twice: true},
			sync:     []string{"touch", "fsync", "fdatasync"},
			syncData: []string{"touch", "fsync", "fdatasync"},
			commit:   []string{"touch", "library", "touch", "fsync", "fdatasync"},
		},
	} {
		f := newTracedFile(t)
		s := &Syncer{file: f, plan: c.plan}
		wantCalls := func(method string, err error, want []string) {
			if err != nil || !slices.Equal(f.calls, want) {
				t.Errorf("%+v: %s called %v and returned %v, want %v", c.plan, method, f.calls, err, want)
			}
			f.calls = nil
		}
		library := func() error {
			f.calls = append(f.calls, "library")
			return nil
		}

		wantCalls("Sync", s.Sync(), c.sync)
		wantCalls("SyncData", s.SyncData(), c.syncData)
		wantCalls("Commit", s.Commit(library), c.commit)
	}
}

// Linux reports a failed write only once, so a later sync must not replace the first error.
func TestErrorsAreReturned(t *testing.T) {
	f := newTracedFile(t)
	s := &Syncer{file: f, plan: plan{dataOnly: true, twice: true}}
	if err := s.Commit(func() error { return syscall.EIO }); !errors.Is(err, syscall.EIO) || f.calls != nil {
		t.Errorf("a failed commit returned %v after the calls %v, want EIO after none", err, f.calls)
	}

	require.NoError(t, f.Close())
	if err := s.Sync(); err == nil { // the traced fsync succeeds
		t.Error("Sync returned nil, want the error of its second call")
	}
}
