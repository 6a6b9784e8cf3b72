// Package loopdisk puts real file systems on loop devices, over simulated disks whose power can be
// cut. A cut keeps all flushed writes, and a random subset of the sectors written since.
//
// This process serves the disks over FUSE. So only other processes may use the file systems: this
// one could not exit while it waits for itself.
package loopdisk

import (
	"context"
	"errors"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Rack is a set of mounted disks that lose power at the same moment. Its methods may be called
// concurrently, except PowerOn.
type Rack struct {
	system  FileSystem
	images  string // the FUSE directory with the files
	files   []*file
	dirs    []string // the mount points, by disk
	mounted int      // how many of them are mounted

	mu           sync.Mutex // also guards the disks, so no I/O completes during a cut
	random       *rand.Rand
	flushes      int    // of all disks so far
	flushesLeft  int    // until the cut; 0 if none is planned
	halt         func() // see CutAtFlush
	ignoresFlush bool
}

// NewRack formats and mounts disks for the duration of the test. It skips the test if the machine
// cannot do that. The seed determines which sectors the cuts lose.
func NewRack(t testing.TB, system FileSystem, disks int, seed uint64) *Rack {
	t.Helper()
	mkfs := "mkfs." + system.Name
	Need(t, mkfs)
	r := &Rack{system: system, images: t.TempDir(), random: rand.New(rand.NewPCG(seed, 0))}
	for range disks {
		r.files = append(r.files, &file{rack: r, disk: newDisk(image{})})
		r.dirs = append(r.dirs, t.TempDir())
	}
	holdMounts(t)
	server, err := r.serve()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, errors.Join(r.unmount(), server.Unmount())) })
	for i := range disks {
		require.NoError(t, Run(mkfs, slices.Concat(system.mkfsFlags, []string{r.image(i)})...))
	}
	require.NoError(t, r.mount())
	return r
}

// holdMounts keeps a second process in the mount namespace. The last process to leave a namespace
// unmounts its file systems. If that were this process, as after a panic, it would wait forever for
// its own FUSE server.
func holdMounts(t testing.TB) {
	t.Helper()
	holder := exec.Command("sleep", "infinity")
	require.NoError(t, holder.Start())
	t.Cleanup(func() { _, _ = holder.Process.Kill(), holder.Wait() }) // Wait reports the signal
}

func (r *Rack) serve() (*fuse.Server, error) {
	root := new(fs.Inode)
	return fs.Mount(r.images, root, &fs.Options{
		DirectMountStrict: true,
		MaxWrite:          512 << 10,
		FsName:            "loopdisk",
		OnAdd: func(ctx context.Context) {
			for i, f := range r.files {
				root.AddChild(strconv.Itoa(i), root.NewPersistentInode(ctx, f, fs.StableAttr{}), false)
			}
		},
	})
}

func (r *Rack) image(i int) string { return filepath.Join(r.images, strconv.Itoa(i)) }

// Dirs returns the mount points of the disks.
func (r *Rack) Dirs() []string { return slices.Clone(r.dirs) }

func (r *Rack) mount() error {
	for ; r.mounted < len(r.dirs); r.mounted++ {
		if err := Run("mount", "-t", r.system.Name, "-o", "loop", r.image(r.mounted), r.dirs[r.mounted]); err != nil {
			return err
		}
	}
	return nil
}

// unmount unmounts the file systems, and waits until the kernel has released their loop devices.
func (r *Rack) unmount() error {
	for ; r.mounted > 0; r.mounted-- {
		if err := Run("umount", r.dirs[r.mounted-1]); err != nil {
			return err
		}
		r.files[r.mounted-1].opens.Wait()
	}
	return nil
}

// Cut cuts the power now. The disks seem to work until PowerOn, which discards all later writes.
func (r *Rack) Cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cut()
}

// CutAtFlush cuts the power during the nth flush from now, counted over all disks and from 1. It
// calls halt before that flush or any other I/O completes. halt must send SIGKILL to the processes
// that use the disks, so that they cannot acknowledge anything on the strength of a later flush.
func (r *Rack) CutAtFlush(n int, halt func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.flushesLeft, r.halt = n, halt
}

// IgnoreFlushes makes the disks lie: the next cut loses all writes from now on.
func (r *Rack) IgnoreFlushes() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ignoresFlush = true
}

// Flushes returns how often the disks have been asked to flush their caches.
func (r *Rack) Flushes() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.flushes
}

func (r *Rack) flush(f *file) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.flushes++
	if r.flushesLeft == 1 {
		r.cut()
		r.halt()
	}
	r.flushesLeft = max(r.flushesLeft-1, 0)
	if !r.ignoresFlush {
		f.disk.flush()
	}
}

// cut records what survives on each disk. The caller holds mu.
func (r *Rack) cut() {
	shares, units := []float64{0, 0.2, 0.5, 0.9, 1}, []int{r.system.atomicWrite, blockSize}
	l := loss{keep: shares[r.random.IntN(len(shares))], unit: units[r.random.IntN(len(units))]}
	if r.ignoresFlush {
		l.keep = 0 // any other share would corrupt the file system itself
	}
	for _, f := range r.files {
		f.survivor = f.disk.afterCut(l, r.random)
	}
}

// PowerOn mounts the file systems as the cut has left them. No process may use them meanwhile.
func (r *Rack) PowerOn() error {
	if err := r.unmount(); err != nil {
		return err
	}
	if err := r.revertToCut(); err != nil {
		return err
	}
	return r.mount()
}

func (r *Rack) revertToCut() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range r.files {
		if f.survivor == nil {
			return errors.New("the power was not cut")
		}
		f.disk, f.survivor = newDisk(f.survivor), nil
	}
	r.ignoresFlush = false
	return nil
}
