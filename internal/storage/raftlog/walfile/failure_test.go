package walfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestFailures applies random operations to a log whose disk returns errors, with process crashes
// and power losses at random points. The log must keep every acknowledged operation, and each
// failed operation must be atomic.
func TestFailures(t *testing.T) {
	testmode.OnlyFull(t)
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			run := failureRun{t: t, disk: newDisk(t.TempDir(), rand.New(rand.NewPCG(seed, 2)))}
			run.open()
			for range 40 {
				run.step()
			}
			run.stop()
		})
	}
}

const failureSegmentSize = 4 << 10

// content is the content of a log: the first index, and a number for each entry.
type content struct {
	first   uint64
	entries []uint64
}

func (c content) next() uint64 { return c.first + uint64(len(c.entries)) }

func (c content) equal(d content) bool {
	return slices.Equal(c.entries, d.entries) && (c.first == d.first || len(c.entries) == 0)
}

// without returns the content after deleting a prefix or a suffix.
func (c content) without(from, to uint64) content {
	kept := content{}
	for i, e := range c.entries {
		if index := c.first + uint64(i); index < from || index > to {
			if len(kept.entries) == 0 {
				kept.first = index
			}
			kept.entries = append(kept.entries, e)
		}
	}
	return kept
}

type failureRun struct {
	t    *testing.T
	disk *disk
	log  *Log

	now      content
	possible []content // the contents that a crash could leave; now is the first
	failed   bool      // an operation has failed since the log was opened
	number   uint64    // the number in the most recently created entry
}

func (r *failureRun) step() {
	r.disk.failIn = 0
	if r.disk.rand.IntN(3) == 0 {
		r.disk.failIn = 1 + r.disk.rand.IntN(3)
	}

	if r.disk.rand.IntN(5) > 0 || len(r.now.entries) == 0 {
		r.append()
	} else {
		cut := r.now.first + r.disk.rand.Uint64N(uint64(len(r.now.entries)))
		if r.disk.rand.IntN(2) == 0 {
			r.remove(r.now.first, cut)
		} else {
			r.remove(cut, r.now.next()-1)
		}
	}

	if r.failed && r.disk.rand.IntN(2) == 0 || r.disk.rand.IntN(20) == 0 {
		r.stop()
		r.open()
	}

	if got := r.read(); !got.equal(r.now) {
		r.t.Fatalf("the log has %v, want %v", got, r.now)
	}
}

func (r *failureRun) append() {
	first := r.now.next()
	if len(r.now.entries) == 0 {
		first = 1 + r.disk.rand.Uint64N(50)
	}
	size := []int{8, 8, 8, 300, 1500}[r.disk.rand.IntN(5)]
	var logs []*raft.Log
	var numbers []uint64
	for i := range 1 + r.disk.rand.Uint64N(6) {
		r.number++
		numbers = append(numbers, r.number)
		data := binary.BigEndian.AppendUint64(payload.Any(r.disk.rand.Uint64(), size), r.number)
		logs = append(logs, &raft.Log{Index: first + i, Term: 1, Data: data})
	}
	err := r.log.StoreLogs(logs)
	r.log.writeMu.Lock() // wait for the background creation of the next segment
	r.failed = r.failed || r.log.tailErr != nil
	r.log.writeMu.Unlock()

	var after []content
	for _, c := range r.possible {
		switch {
		case len(c.entries) == 0 && len(r.now.entries) == 0:
			after = append(after, content{first, numbers})
		case len(r.now.entries) > 0 && c.next() == first:
			after = append(after, content{c.first, slices.Concat(c.entries, numbers)})
		}
	}
	r.recordResult(err, after)
}

func (r *failureRun) remove(from, to uint64) {
	err := r.log.DeleteRange(from, to)
	var after []content
	for _, c := range r.possible {
		after = append(after, c.without(from, to))
	}
	r.recordResult(err, after)
}

// recordResult updates the possible contents after an operation that returned err. after lists the
// contents that result if the operation took effect.
func (r *failureRun) recordResult(err error, after []content) {
	if err == nil {
		r.now, r.possible = after[0], after
		return
	}
	if !r.failed && !r.disk.failed {
		r.t.Fatal(err)
	}
	r.failed = true
	r.possible = append(r.possible, after...)
}

func (r *failureRun) read() (c content) {
	first, last, err := r.log.bounds()
	require.NoError(r.t, err)
	c.first = first
	for i := first; i <= last && last > 0; i++ {
		var l raft.Log
		if err := r.log.GetLog(i, &l); err != nil || l.Index != i {
			r.t.Fatalf("entry %d of %d to %d: %v", i, first, last, err)
		}
		c.entries = append(c.entries, binary.BigEndian.Uint64(l.Data[len(l.Data)-8:]))
	}
	return c
}

// stop simulates a clean shutdown, a process crash or a power loss.
func (r *failureRun) stop() {
	last, err := r.log.LastIndex()
	require.NoError(r.t, errors.Join(err, r.log.Close()))
	r.disk.failIn = 0
	how := r.disk.rand.IntN(3)
	if how == 0 && !r.failed && !r.disk.failed {
		require.NoError(r.t, r.disk.SetClosed(last))
		r.disk.syncMeta()
	}
	r.disk.stop(r.t, how == 1)
}

// open opens the log, which may take several attempts.
func (r *failureRun) open() {
	for {
		r.disk.failed, r.failed = false, false
		if r.disk.rand.IntN(3) == 0 {
			r.disk.failIn = 1 + r.disk.rand.IntN(4)
		}

		r.disk.Meta = &Meta{}
		log, err := OpenLog(r.disk.dir, r.disk, newFiler(r.disk.dir, r.disk), failureSegmentSize)
		if err != nil && !r.disk.failed {
			r.t.Fatal(err)
		}
		if err == nil && r.disk.rand.IntN(2) == 0 {
			r.log = log
			break
		}

		if err == nil {
			err = log.Close()
			require.NoError(r.t, err)
		}
		r.disk.stop(r.t, r.disk.rand.IntN(2) == 0)
	}

	r.disk.failIn = 0
	r.now = r.read()
	last := uint64(0)
	if len(r.now.entries) > 0 {
		last = r.now.next() - 1
	}
	require.NoError(r.t, errors.Join(r.disk.VerifyEnd(last), r.disk.RewriteTail(last)))
	if last != r.disk.lastAtClose && r.disk.tail != "" {
		r.disk.sync(filepath.Base(r.disk.tail))
	}

	if r.possible != nil && !slices.ContainsFunc(r.possible, r.now.equal) {
		r.t.Fatalf("the log has %v, want one of %v", r.now, r.possible)
	}
	r.possible = []content{r.now}
}

// disk is a directory that records which of its content is durable.
type disk struct {
	osFiles
	*Meta
	dir  string
	rand *rand.Rand

	files map[string][]byte // as of their last sync

	failIn int // countdown to the operation that fails; 1 means the next
	failed bool
}

func newDisk(dir string, rand *rand.Rand) *disk {
	return &disk{dir: dir, rand: rand, files: map[string][]byte{}}
}

var errDisk = errors.New("the disk has failed")

// fail reports whether the next operation fails, and whether it takes effect nevertheless.
func (d *disk) fail() (fails, effect bool) {
	d.failIn--
	if d.failIn != 0 {
		return false, false
	}
	d.failed = true
	return true, d.rand.IntN(2) == 0
}

func (d *disk) sync(name string) {
	if data, err := os.ReadFile(filepath.Join(d.dir, name)); err == nil {
		d.files[name] = data
	}
}

func (d *disk) syncMeta() { d.sync(metadb.FileName) }

// stop closes the metadata. With powerFailure, some unsynced data is lost.
func (d *disk) stop(t *testing.T, powerFailure bool) {
	t.Helper()
	require.NoError(t, d.Close())
	if !powerFailure {
		return
	}

	names, err := os.ReadDir(d.dir)
	require.NoError(t, err)
	for _, n := range names {
		file := filepath.Join(d.dir, n.Name())
		durable, named := d.files[n.Name()]
		if n.Name() == metadb.FileName {
			continue
		}
		if !named && d.rand.IntN(2) == 0 {
			require.NoError(t, os.Remove(file))
			continue
		}

		data := readFile(t, file)
		left := make([]byte, max(len(data), len(durable)))
		copy(left, durable)
		for at := 0; at < len(data); at += 512 {
			if d.rand.IntN(2) == 0 {
				copy(left[at:], data[at:min(at+512, len(data))])
			}
		}
		d.files[n.Name()] = left
	}

	for name, data := range d.files {
		require.NoError(t, os.WriteFile(filepath.Join(d.dir, name), data, 0o600))
	}
}

// Load implements types.MetaStore. It makes its changes durable.
func (d *disk) Load(dir string) (types.PersistentState, error) {
	file := filepath.Join(dir, metadb.FileName)
	before, _ := os.ReadFile(file) // the file may not exist
	state, err := d.Meta.Load(dir)
	if after, _ := os.ReadFile(file); !bytes.Equal(before, after) {
		d.syncMeta()
	}
	return state, err
}

// CommitState implements types.MetaStore.
func (d *disk) CommitState(state types.PersistentState) error {
	fails, effect := d.fail()
	if fails && !effect {
		return errDisk
	}
	if err := d.Meta.CommitState(state); err != nil || fails {
		return errors.Join(err, errDisk)
	}
	d.syncMeta()
	return nil
}

// Create implements types.VFS.
func (d *disk) Create(dir, name string, size uint64) (types.WritableFile, error) {
	fails, effect := d.fail()
	if fails && !effect {
		return nil, errDisk
	}
	f, err := d.osFiles.Create(dir, name, size)
	if err != nil {
		return nil, err
	}
	if fails {
		return nil, errors.Join(errDisk, f.Close())
	}
	return d.wrap(f, name), nil
}

// OpenWriter implements types.VFS.
func (d *disk) OpenWriter(dir, name string) (types.WritableFile, error) {
	f, err := d.osFiles.OpenWriter(dir, name)
	if err != nil {
		return nil, err
	}
	return d.wrap(f, name), nil
}

// Delete implements types.VFS.
func (d *disk) Delete(dir, name string) error {
	fails, effect := d.fail()
	if fails && !effect {
		return errDisk
	}
	if fails {
		return errors.Join(errDisk, os.Remove(filepath.Join(dir, name)))
	}
	delete(d.files, name)
	return d.osFiles.Delete(dir, name)
}

// wrap injects the disk's faults into a file. Half of the files write zeros ahead, on any file
// system, and the faults hit those writes too.
func (d *disk) wrap(f types.WritableFile, name string) types.WritableFile {
	if zeroing, ok := f.(*zeroingFile); ok {
		f = zeroing.WritableFile
	}
	f = diskFile{f, d, name}
	if d.rand.IntN(2) == 0 {
		return &zeroingFile{WritableFile: f, size: failureSegmentSize}
	}
	return f
}

type diskFile struct {
	types.WritableFile
	disk *disk
	name string
}

func (f diskFile) WriteAt(data []byte, at int64) (int, error) {
	fails, effect := f.disk.fail()
	if fails && !effect {
		return 0, errDisk
	}
	if fails {
		n, err := f.WritableFile.WriteAt(data[:f.disk.rand.IntN(len(data))], at)
		return n, errors.Join(err, errDisk)
	}
	return f.WritableFile.WriteAt(data, at)
}

func (f diskFile) Sync() error {
	fails, effect := f.disk.fail()
	if !fails || effect {
		if err := f.WritableFile.Sync(); err != nil {
			return err
		}
		f.disk.sync(f.name)
	}
	if fails {
		return errDisk
	}
	return nil
}
