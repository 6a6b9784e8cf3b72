package lossfs

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func mount(t *testing.T) (*FS, string) {
	t.Helper()
	if err := Missing(); err != nil {
		t.Skip(err)
	}
	path := t.TempDir()
	f, err := Mount(path, 1)
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
	return f, path
}

// Data written to a file can be read back, both by read calls and through a memory mapping.
func TestContent(t *testing.T) {
	_, path := mount(t)
	file, err := os.Create(filepath.Join(path, "a"))
	require.NoError(t, err)
	defer file.Close()

	random := rand.New(rand.NewPCG(1, 2))
	var want []byte
	for range 200 {
		at := random.Int64N(1 << 20)
		if random.IntN(10) == 0 {
			require.NoError(t, file.Truncate(at))
			want = append(want, make([]byte, max(0, at-int64(len(want))))...)[:at:at]
			continue
		}

		b := make([]byte, random.IntN(1<<random.IntN(18)))
		for i := range b {
			b[i] = byte(random.Uint32())
		}
		if end := at + int64(len(b)); end > int64(len(want)) && len(b) > 0 {
			want = append(want, make([]byte, end-int64(len(want)))...)
		}
		_, err := file.WriteAt(b, at)
		require.NoError(t, err)
		copy(want[min(at, int64(len(want))):], b)
	}

	got, err := os.ReadFile(file.Name())
	require.NoError(t, err)
	mapped, err := unix.Mmap(int(file.Fd()), 0, len(want), unix.PROT_READ, unix.MAP_SHARED)
	require.NoError(t, err)
	if !bytes.Equal(got, want) || !bytes.Equal(mapped, want) {
		t.Error("differs from what was written")
	}

	_, err = file.WriteAt([]byte("later"), 0)
	require.NoError(t, err)
	if string(mapped[:5]) != "later" {
		t.Errorf("the mapping has %q, want 'later'", mapped[:5])
	}
	require.NoError(t, unix.Munmap(mapped))
}

func TestNames(t *testing.T) {
	_, path := mount(t)
	a, b, dir := filepath.Join(path, "a"), filepath.Join(path, "b"), filepath.Join(path, "dir")
	require.NoError(t, os.WriteFile(a, []byte("1"), 0o600))
	require.NoError(t, os.Mkdir(dir, 0o700))
	require.NoError(t, os.Rename(a, b))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "c"), nil, 0o600))

	for what, failure := range map[string]struct{ got, want error }{
		"open what was renamed":    {errorOf(os.Stat(a)), fs.ErrNotExist},
		"make again":               {os.Mkdir(dir, 0o700), fs.ErrExist},
		"remove what is not empty": {os.Remove(dir), syscall.ENOTEMPTY},
		"move elsewhere":           {os.Rename(b, filepath.Join(dir, "b")), syscall.EXDEV},
	} {
		if !errors.Is(failure.got, failure.want) {
			t.Errorf("%s: got %v, want %v", what, failure.got, failure.want)
		}
	}

	entries, err := os.ReadDir(path)
	require.NoError(t, err)
	if len(entries) != 2 {
		t.Errorf("got %v, want two entries", entries)
	} else if entries[0].Name() != "b" || entries[1].Name() != "dir" || !entries[1].IsDir() {
		t.Errorf("got %v, want b and the directory dir", entries)
	}
	if got, err := os.ReadFile(b); err != nil || string(got) != "1" {
		t.Errorf("the renamed file has %q, %v, want 1", got, err)
	}
	require.NoError(t, os.RemoveAll(dir))
}

func errorOf(_ any, err error) error { return err }

func TestCrashAndWipe(t *testing.T) {
	f, path := mount(t)
	synced, other := filepath.Join(path, "synced"), filepath.Join(path, "other")
	writeSynced(t, synced, "1")
	require.NoError(t, os.WriteFile(other, []byte("2"), 0o600))
	require.NoError(t, f.remount(func() { f.disk.crash(losses[1]) }))
	if got, err := os.ReadFile(synced); err != nil || string(got) != "1" {
		t.Errorf("synced: %q, %v, want 1", got, err)
	}
	if _, err := os.Stat(other); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("not synced: got %v, want ErrNotExist", err)
	}
	_, err := f.Crash()
	require.NoError(t, err)
	require.NoError(t, f.Wipe())
	if entries, err := os.ReadDir(path); err != nil || len(entries) > 0 {
		t.Errorf("wiped: %v, %v, want no entries", entries, err)
	}
}

// writeSynced writes a file, and syncs it and its name.
func writeSynced(t *testing.T, path, content string) {
	t.Helper()
	file, err := os.Create(path)
	require.NoError(t, err)
	_, err = file.WriteString(content)
	require.NoError(t, err)
	require.NoError(t, file.Sync())
	require.NoError(t, file.Close())
	dir, err := os.Open(filepath.Dir(path))
	require.NoError(t, err)
	require.NoError(t, dir.Sync())
	require.NoError(t, dir.Close())
}

func TestInjectedFaults(t *testing.T) {
	f, path := mount(t)
	file, err := os.Create(filepath.Join(path, "a"))
	require.NoError(t, err)
	defer file.Close()
	_, err = file.WriteString("1")
	require.NoError(t, err)
	require.NoError(t, unix.Fallocate(int(file.Fd()), 0, 0, 1<<20))

	overwrite := func() error { return errorOf(file.WriteAt([]byte("2"), 0)) }
	reserved := func() error { return errorOf(file.WriteAt([]byte("2"), 1<<20-1)) }
	extend := func() error { return errorOf(file.WriteAt([]byte("2"), 1<<20)) }
	create := func() error {
		b, err := os.OpenFile(filepath.Join(path, "b"), os.O_CREATE|os.O_EXCL, 0o600)
		return errors.Join(err, b.Close(), os.Remove(filepath.Join(path, "b")))
	}
	remove := func() error { return os.Remove(filepath.Join(path, "c")) }

	for _, test := range []struct {
		name    string
		trouble func()
		fails   map[string]error
	}{
		{"none", func() {}, nil},
		{"full", f.Fill, map[string]error{"extend": syscall.ENOSPC, "create": syscall.ENOSPC}},
		{"writes fail", func() { f.FailWrites(syscall.EIO) }, map[string]error{
			"overwrite": syscall.EIO, "reserved": syscall.EIO, "extend": syscall.EIO, "create": syscall.EIO, "remove": syscall.EIO,
		}},
		{"syncs fail", f.FailSyncs, map[string]error{"sync": syscall.EIO}},
		{"syncs are slow", func() { f.SlowSyncs(time.Millisecond) }, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			require.NoError(t, file.Truncate(1<<20))
			require.NoError(t, unix.Fallocate(int(file.Fd()), 0, 0, 1<<20))
			require.NoError(t, os.WriteFile(filepath.Join(path, "c"), nil, 0o600))

			test.trouble()
			defer f.Heal()

			for what, do := range map[string]func() error{
				"overwrite": overwrite, "reserved": reserved, "extend": extend, "create": create, "remove": remove, "sync": file.Sync,
			} {
				if err := do(); !errors.Is(err, test.fails[what]) {
					t.Errorf("%s: got %v, want %v", what, err, test.fails[what])
				}
			}
		})
	}
}

// Processes that are started while a file system is mounted do not inherit /dev/fuse.
func TestOtherProcessesDoNotInherit(t *testing.T) {
	mount(t)
	out, err := exec.Command("ls", "-l", "/proc/self/fd").CombinedOutput()
	if err != nil || strings.Contains(string(out), "/dev/fuse") {
		t.Errorf("%v, open there:\n%s", err, out)
	}
}
