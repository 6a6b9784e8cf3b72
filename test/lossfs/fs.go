package lossfs

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// FS is a mounted file system. Crash, Wipe and Close must not be called concurrently, nor while a
// process uses the files. The other methods may be called at any time.
type FS struct {
	path   string
	disk   *disk
	server *fuse.Server
}

// Missing returns an error if the machine lacks something that the file system needs.
func Missing() error {
	if os.Getuid() != 0 {
		return errors.New("mounting needs root")
	}
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

// Mount mounts an empty file system on a directory. The effects of crashes depend on the seed.
func Mount(path string, seed uint64) (*FS, error) {
	f := &FS{path: path, disk: newDisk(seed)}
	return f, f.mount()
}

func (f *FS) mount() (err error) {
	// No process may be started before closeOnExec. The child would inherit /dev/fuse, so the file
	// system, and all processes blocked on it, would outlive this process.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()

	forGood := 365 * 24 * time.Hour // only the kernel changes files
	f.server, err = fs.Mount(f.path, &node{disk: f.disk, entry: f.disk.root}, &fs.Options{
		Name:              "lossfs",
		FsName:            "lossfs",
		DirectMountStrict: true,
		MaxWrite:          1 << 20,
		EntryTimeout:      &forGood,
		AttrTimeout:       &forGood,
		RootStableAttr:    &fs.StableAttr{Ino: f.disk.root.number},
	})
	if err != nil {
		return fmt.Errorf("mount on %s: %w", f.path, err)
	}
	return closeOnExec("/dev/fuse")
}

// closeOnExec prevents started processes from inheriting an open file. go-fuse does not do that.
func closeOnExec(file string) error {
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return err
	}

	for _, fd := range fds {
		if name, err := os.Readlink("/proc/self/fd/" + fd.Name()); err != nil || name != file {
			continue // closed concurrently, or another file
		}
		n, err := strconv.Atoi(fd.Name())
		if err != nil {
			return err
		}
		syscall.CloseOnExec(n)
	}
	return nil
}

// busyTime is how long Close waits for other processes, such as an exiting node, to release the
// files.
const busyTime = 30 * time.Second

// Close unmounts the file system. Its content is lost.
func (f *FS) Close() error {
	if f.server == nil {
		return nil
	}

	for deadline := time.Now().Add(busyTime); ; time.Sleep(10 * time.Millisecond) {
		err := syscall.Unmount(f.path, 0)
		if err == nil {
			break
		}
		if !errors.Is(err, syscall.EBUSY) || time.Now().After(deadline) {
			return fmt.Errorf("unmount %s: %w", f.path, err)
		}
	}

	f.server.Wait()
	f.server = nil
	return nil
}

// Crash loses some of the unsynced data, and returns a description of the loss.
func (f *FS) Crash() (what string, err error) {
	err = f.remount(func() { what = f.disk.crashRandomly().String() })
	return what, err
}

// Wipe removes all files.
func (f *FS) Wipe() error { return f.remount(f.disk.wipe) }

// remount changes the disk while it is not mounted, so that the kernel caches nothing of the old
// content.
func (f *FS) remount(change func()) error {
	if err := f.Close(); err != nil {
		return err
	}
	change()
	return f.mount()
}

// Fill makes writes that need space fail with ENOSPC, until Heal.
func (f *FS) Fill() { f.disk.set(func(t *injectedFaults) { t.full = true }) }

// FailWrites makes all changes fail, until Heal.
func (f *FS) FailWrites(with syscall.Errno) {
	f.disk.set(func(t *injectedFaults) { t.failWrites = with })
}

// FailSyncs makes syncs fail with EIO, until Heal. As in the kernel's own file systems, some of the
// data then never reaches the disk, not even by later syncs, although it can still be read.
func (f *FS) FailSyncs() { f.disk.set(func(t *injectedFaults) { t.failSyncs = true }) }

// SlowSyncs makes each sync take longer, until Heal.
func (f *FS) SlowSyncs(by time.Duration) { f.disk.set(func(t *injectedFaults) { t.slow = by }) }

// Heal clears all faults except IgnoreSyncs.
func (f *FS) Heal() { f.disk.set(func(t *injectedFaults) { *t = injectedFaults{ignore: t.ignore} }) }

// IgnoreSyncs makes all later syncs report success without effect, like a disk that lies.
func (f *FS) IgnoreSyncs() { f.disk.set(func(t *injectedFaults) { t.ignore = true }) }
