package cluster

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Tmpfs is a small in-memory disk that can really fill up. It loses nothing in a crash.
type Tmpfs struct{ mount string }

// tmpfsSize is enough for the log and the state of a test of a few minutes.
const tmpfsSize = 160 << 20

// NewTmpfs mounts a disk for the duration of the test.
func NewTmpfs(t testing.TB) *Tmpfs {
	t.Helper()
	return NewTmpfsOf(t, tmpfsSize)
}

// NewTmpfsOf is like NewTmpfs, with the size in bytes.
func NewTmpfsOf(t testing.TB, size int64) *Tmpfs {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("mounting needs root")
	}
	d := &Tmpfs{t.TempDir()}
	if err := syscall.Mount("tmpfs", d.mount, "tmpfs", 0, fmt.Sprintf("size=%d", size)); err != nil {
		t.Fatalf("mount a small disk: %v", err)
	}
	return d
}

// Path implements Disk.
func (d *Tmpfs) Path() string { return filepath.Join(d.mount, "data") }

// Crash implements Disk.
func (d *Tmpfs) Crash() error { return nil }

// Wipe implements Disk.
func (d *Tmpfs) Wipe() error { return os.RemoveAll(d.Path()) }

// Close implements Disk.
func (d *Tmpfs) Close() error {
	if err := syscall.Unmount(d.mount, 0); err != nil {
		return fmt.Errorf("unmount %s: %w", d.mount, err)
	}
	return nil
}

func (d *Tmpfs) ballast() string { return filepath.Join(d.mount, "ballast") }

// Fill uses up all free space.
func (d *Tmpfs) Fill() error {
	f, err := os.Create(d.ballast())
	if err != nil {
		return err
	}
	_, err = io.Copy(f, zeros{})
	if errors.Is(err, syscall.ENOSPC) {
		err = nil
	}
	return errors.Join(err, f.Close())
}

// Leave uses up all free space except the given number of bytes, until Free. Concurrent writes
// use those bytes. If they need more, Leave fails with ENOSPC.
func (d *Tmpfs) Leave(bytes int64) error {
	var stat syscall.Statfs_t
	f, err := os.Create(d.ballast())
	if err != nil {
		return err
	}
	if err = syscall.Statfs(d.mount, &stat); err == nil {
		err = syscall.Fallocate(int(f.Fd()), 0, 0, int64(stat.Bavail)*stat.Bsize-bytes)
	}
	return errors.Join(err, f.Close())
}

// Free releases the space taken by Fill or Leave.
func (d *Tmpfs) Free() error {
	if err := os.Remove(d.ballast()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// zeros is an endless reader.
type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}
