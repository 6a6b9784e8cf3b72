// Package simdisk simulates a node's disk in memory. A test can make the disk crash and lose
// unsynced data, run out of space, fail, slow down or hang.
//
// For files and directories it gives only the POSIX guarantees, see [Loss]. For the Raft log, term
// and vote it gives the guarantee of bbolt and raft-wal: an operation that returned nil is durable.
package simdisk

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"sync"

	"github.com/hashicorp/raft"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
)

// ErrCrashed is returned by all operations on a volume that was opened before the disk's last
// crash.
var ErrCrashed = errors.New("the disk has crashed")

// Disk implements disk.Disk. All methods may be called concurrently, at any time.
type Disk struct {
	mu      sync.Mutex // guards all fields below, and the fields of holder
	random  *rand.Rand
	content *content
	holder  *volume // the open volume, or nil
	faults  faults
	delayed int // syncs that Slow is delaying

	onChange func(o Op, path string, after Copy) // set by Record

	onlyLogWaits bool
}

// content is all data stored on a disk.
type content struct {
	identity datadir.Identity // zero until an identity is stored
	states   *Directory[string, *inode]
	log      []*raft.Log // contiguous; not changed in place
	stable   map[string][]byte
}

// inode is a file, or the directory of a state.
type inode struct {
	File
	files *Directory[leveldb.FileDesc, *inode] // nil for a regular file
}

func newContent() *content {
	return &content{states: NewDirectory(map[string]*inode{}), stable: map[string][]byte{}}
}

// OnlyLogWaits makes Slow and Freeze delay only Raft log writes. Call it before the disk is used,
// if the disk runs in a synctest bubble.
//
// goleveldb holds mutexes during I/O, and a bubble's time does not advance while a goroutine waits
// for a mutex. Delaying goleveldb's I/O would therefore deadlock.
func (d *Disk) OnlyLogWaits() { d.onlyLogWaits = true }

// New returns an empty disk. Its random decisions depend on seed and on the order of operations.
func New(seed uint64) *Disk {
	return &Disk{
		random:  rand.New(rand.NewPCG(seed, 0)),
		content: newContent(),
		faults:  faults{failing: map[Op]error{}},
	}
}

// diskPath is the directory that the disk reports for its files.
const diskPath = "simulated disk"

// Move implements disk.Disk.
func (d *Disk) Move(from, to string) error {
	v, err := d.acquire(to)
	if err != nil {
		return err
	}
	defer func() { _ = v.Close() }() // Close never fails

	known, err := v.load()
	switch {
	case err != nil:
		return err
	case !known:
		return &fs.PathError{Op: "move", Path: diskPath, Err: fs.ErrNotExist}
	}
	return v.change(func(next *datadir.Identity) error { return next.Move(diskPath, from, to) })
}

// Open implements disk.Disk. A disk is open until it is closed, crashes or is wiped.
func (d *Disk) Open(address, logStore string) (disk.Volume, error) {
	v, err := d.acquire(address)
	if err != nil {
		return nil, err
	}

	known, err := v.load()
	switch {
	case err != nil:
	case known:
		err = v.Identity().Check(diskPath, address, logStore)
	default:
		err = v.change(func(next *datadir.Identity) error {
			*next = datadir.NewIdentity(address, logStore)
			return nil
		})
	}
	if err != nil {
		return nil, errors.Join(err, v.Close())
	}
	return v, nil
}

// OpenStopped opens the disk like [disk.OpenStopped], so also during a recovery.
func (d *Disk) OpenStopped() (disk.Volume, error) {
	v, err := d.acquire("")
	if err != nil {
		return nil, err
	}
	if _, err := v.load(); err != nil {
		return nil, errors.Join(err, v.Close())
	}
	return v, nil
}

// acquire opens the disk without checking its identity.
func (d *Disk) acquire(address string) (*volume, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.holder != nil {
		return nil, &datadir.InUseError{Dir: diskPath, Holder: d.holder.address}
	}
	d.holder = &volume{disk: d, address: address, ended: make(chan struct{}), states: map[string]bool{}}
	return d.holder, nil
}

// Crash simulates a power loss: a random part of the unsynced data is lost. Operations on the
// currently open volume fail with [ErrCrashed] from then on, and the disk can be opened again.
func (d *Disk) Crash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.crash()
}

// CrashAfter makes the disk crash instead of performing the n-th operation from now. n = 0 cancels
// a pending crash.
func (d *Disk) CrashAfter(n int) { d.set(func(f *faults) { f.crashAfter = n }) }

// countDown counts an operation for CrashAfter. The caller holds mu.
func (d *Disk) countDown() {
	if d.faults.crashAfter == 0 {
		return
	}
	if d.faults.crashAfter--; d.faults.crashAfter == 0 {
		d.crash()
	}
}

// crash is Crash for callers that hold mu.
func (d *Disk) crash() {
	d.content.states = d.content.crash(d.random, Losses[d.random.IntN(len(Losses))])
	d.closeVolume(ErrCrashed)
}

// crash returns the state directories as they are after a crash with loss l.
func (c *content) crash(r *rand.Rand, l Loss) *Directory[string, *inode] {
	keep := func() bool { return l.KeepName(r) }
	left := map[string]*inode{}
	states := c.states.After(keep)
	for _, name := range sortedNames(states) {
		state := states[name]
		if state.files == nil {
			left[name] = newFile(state.Data) // its content was synced before it was renamed
			continue
		}
		left[name] = &inode{files: NewDirectory(crashFiles(r, l, state.files.After(keep)))}
	}
	return NewDirectory(left)
}

func crashFiles(r *rand.Rand, l Loss, names map[leveldb.FileDesc]*inode) map[leveldb.FileDesc]*inode {
	left := map[leveldb.FileDesc]*inode{}
	if current, ok := names[currentName]; ok {
		left[currentName] = newFile(current.Data)
	}
	for _, fd := range SortedFiles(names) {
		left[fd] = newFile(l.File(r, &names[fd].File, IsNewest(fd, names)))
	}
	return left
}

func newFile(data []byte) *inode { return &inode{File: *NewFile(data)} }

// Wipe empties the disk. Operations on the currently open volume fail with [ErrCrashed].
func (d *Disk) Wipe() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.content = newContent()
	d.closeVolume(ErrCrashed)
}

// closeVolume closes the open volume, if any, and makes its operations return why. The caller holds
// mu.
func (d *Disk) closeVolume(why error) {
	if d.holder != nil {
		d.holder.closeErr = why
		close(d.holder.ended)
		d.holder = nil
	}
}

// Size returns the number of bytes on the disk.
func (d *Disk) Size() (bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, state := range d.content.states.Now {
		bytes += int64(len(state.Data))
		if state.files != nil {
			for _, f := range state.files.Now {
				bytes += int64(len(f.Data))
			}
		}
	}
	return bytes + d.content.logSize()
}
