package storage

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// disk is an in-memory goleveldb storage that records every change, so that a test can compute the
// result of a crash after any change.
type disk struct {
	mu     sync.Mutex
	image  image
	start  image // the image before the first change
	locked bool

	changes []change
}

// image is the content of the disk.
type image struct {
	meta  storage.FileDesc
	files map[storage.FileDesc]*file
}

// file is a file on a disk. Its first synced bytes survive a crash.
type file struct {
	data    []byte
	synced  int
	removed bool // a crash may undo the removal
}

// change is one step from one image to the next.
type change func(*image)

func newDisk(t *testing.T, from image) *disk {
	return &disk{image: from.clone(), start: from.clone()}
}

func (i image) clone() image {
	files := make(map[storage.FileDesc]*file, len(i.files))
	for fd, f := range i.files {
		c := *f
		c.data = slices.Clone(f.data)
		files[fd] = &c
	}
	return image{i.meta, files}
}

// do makes and records a change.
func (d *disk) do(c change) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c(&d.image)
	d.changes = append(d.changes, c)
}

// moments returns the number of changes so far.
func (d *disk) moments() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.changes)
}

func (d *disk) Lock() (storage.Locker, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.locked {
		return nil, storage.ErrLocked
	}
	d.locked = true
	return unlocker{d}, nil
}

type unlocker struct{ d *disk }

func (u unlocker) Unlock() {
	u.d.mu.Lock()
	defer u.d.mu.Unlock()
	u.d.locked = false
}

func (d *disk) SyncDirEntries() error { return nil } // directory entries are always durable here

func (d *disk) Log(string)   {}
func (d *disk) Close() error { return nil }

func (d *disk) SetMeta(fd storage.FileDesc) error {
	d.do(func(i *image) { i.meta = fd })
	return nil
}

func (d *disk) GetMeta() (storage.FileDesc, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.image.meta.Zero() {
		return d.image.meta, os.ErrNotExist
	}
	return d.image.meta, nil
}

func (d *disk) List(types storage.FileType) ([]storage.FileDesc, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var fds []storage.FileDesc
	for fd, f := range d.image.files {
		if fd.Type&types != 0 && !f.removed {
			fds = append(fds, fd)
		}
	}
	return fds, nil
}

func (d *disk) Open(fd storage.FileDesc) (storage.Reader, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f := d.image.files[fd]
	if f == nil || f.removed {
		return nil, os.ErrNotExist
	}
	return memoryReader{bytes.NewReader(slices.Clone(f.data))}, nil
}

func (d *disk) Create(fd storage.FileDesc) (storage.Writer, error) {
	d.do(func(i *image) { i.files[fd] = &file{} })
	return &diskWriter{d: d, fd: fd}, nil
}

func (d *disk) Remove(fd storage.FileDesc) error {
	d.do(func(i *image) { i.files[fd].removed = true })
	return nil
}

func (d *disk) Rename(from, to storage.FileDesc) error {
	d.do(func(i *image) { i.files[to] = i.files[from]; delete(i.files, from) })
	return nil
}

type diskWriter struct {
	d      *disk
	fd     storage.FileDesc
	closed bool
}

func (w *diskWriter) Write(b []byte) (int, error) {
	data := slices.Clone(b)
	w.d.do(func(i *image) { i.files[w.fd].data = append(i.files[w.fd].data, data...) })
	return len(b), nil
}

func (w *diskWriter) Sync() error {
	if w.closed {
		return os.ErrClosed
	}
	w.d.do(func(i *image) { i.files[w.fd].synced = len(i.files[w.fd].data) })
	return nil
}

func (w *diskWriter) Close() error { w.closed = true; return nil }

// loss simulates a crash for one file, by dropping or zeroing unsynced bytes. It must not change
// the synced bytes. It is called for the files in the order of their numbers. newest reports
// whether the file is the newest of its type.
type loss func(r *rand.Rand, f *file, newest bool)

var losses = map[string]loss{
	// A process that is killed loses nothing.
	"nothing is lost": func(*rand.Rand, *file, bool) {},
	// The worst-case power loss.
	"all that was not synced is lost": func(_ *rand.Rand, f *file, _ bool) { f.data = f.data[:f.synced] },
	// Files are written back in any order.
	"only the newest files keep it": func(_ *rand.Rand, f *file, newest bool) {
		if !newest {
			f.data = f.data[:f.synced]
		}
	},
	"each file keeps a part of it": func(r *rand.Rand, f *file, _ bool) {
		f.data = f.data[:f.synced+r.IntN(len(f.data)-f.synced+1)]
		if f.removed && r.IntN(2) == 0 {
			f.removed = false
		}
	},
	// The pages of one file are also written back in any order, while its size is durable
	// immediately.
	"pages are lost": func(r *rand.Rand, f *file, _ bool) {
		const page = 4096
		for at := f.synced; at < len(f.data); {
			end := min(at+page-at%page, len(f.data))
			if r.IntN(4) == 0 {
				clear(f.data[at:end])
			}
			at = end
		}
	},
}

// crash returns the image that remains after a crash.
func (i image) crash(r *rand.Rand, l loss) image {
	left := i.clone()
	fds := make([]storage.FileDesc, 0, len(left.files))
	newest := map[storage.FileType]int64{}
	for fd, f := range left.files {
		fds = append(fds, fd)
		if !f.removed {
			newest[fd.Type] = max(newest[fd.Type], fd.Num)
		}
	}
	slices.SortFunc(fds, func(a, b storage.FileDesc) int { return int(a.Num - b.Num) })
	for _, fd := range fds {
		f := left.files[fd]
		l(r, f, newest[fd.Type] == fd.Num)
		if f.removed {
			delete(left.files, fd)
		}
		f.synced = len(f.data)
	}
	return left
}

// layer returns the storage that goleveldb uses.
type layer func(*disk) storage.Storage

func asSkiffDoes(d *disk) storage.Storage     { return &crashSafeStorage{Files: d} }
func asGoleveldbDoes(d *disk) storage.Storage { return d }

// openOn opens a state on a disk.
func openOn(d *disk, over layer, o *opt.Options) (*Store, error) {
	stor := over(d)
	db, err := openDB(stor, o)
	if err != nil {
		return nil, err
	}
	return wrapDB(db, stor), nil
}

// history generates the batches of a test. The resulting keys show which entries were applied.
type history struct {
	o     *opt.Options
	value int // size of a normal value
	large int // size of a large value, which exceeds the write buffer
}

const hotKeys = 7

// entry returns the batch of entry i. It writes a unique key, a key that other entries overwrite,
// and a key that the next entry deletes. Some entries have a value that exceeds the write buffer.
func (h history) entry(t tb, i uint64) *Batch {
	var b Batch
	value := h.valueOf(i)
	b.Put(fmt.Appendf(nil, "own/%06d", i), value, i)
	b.Put(fmt.Appendf(nil, "hot/%d", i%hotKeys), value[:10], i)
	b.Put(fmt.Appendf(nil, "gone/%06d", i), nil, i)
	b.Delete(fmt.Appendf(nil, "gone/%06d", i-1))
	require.NoError(t, b.SetApplied(Position{Index: i, Term: 1}))
	return &b
}

func (h history) valueOf(i uint64) []byte {
	if i%60 == 0 {
		return payload.Any(i, h.large)
	}
	return payload.Any(i, h.value)
}

// content returns the content of the state after the entries up to i.
func (h history) content(i uint64) []string {
	want := []string{}
	add := func(key string, version uint64) { want = append(want, fmt.Sprintf("%s@%d", key, version)) }
	if i > 0 {
		add(fmt.Sprintf("gone/%06d", i), i)
	}
	for k := range uint64(hotKeys) {
		for v := i; v > 0; v-- {
			if v%hotKeys == k {
				add(fmt.Sprintf("hot/%d", k), v)
				break
			}
		}
	}
	for v := uint64(1); v <= i; v++ {
		add(fmt.Sprintf("own/%06d", v), v)
	}
	return want
}

// marked records the number of disk changes at the time when Mark returned for an index.
type marked struct {
	moment int
	index  uint64
}

// run applies the entries from the store's applied index up to last. It calls Mark regularly.
func (h history) run(t tb, d *disk, over layer, last uint64) []marked {
	t.Helper()
	s, err := openOn(d, over, h.o)
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	applied, err := s.Applied()
	require.NoError(t, err)
	var marks []marked
	for i := applied.Index + 1; i <= last; i++ {
		require.NoError(t, s.Write(h.entry(t, i)))
		if i%47 == 0 {
			require.NoError(t, s.Mark(Marker{Index: i, Term: 1, Applied: i}))
			marks = append(marks, marked{d.moments(), i})
		}
	}
	return marks
}

// errHole means that a store's content does not match any prefix of the history.
var errHole = errors.New("hole")

// check opens the store in a crash image, and returns its applied position. It returns an error
// unless the content matches exactly the entries up to that position.
func (h history) check(t *testing.T, left image, over layer) (Position, error) {
	t.Helper()
	s, err := openOn(newDisk(t, left), over, h.o)
	if err != nil {
		return Position{}, err
	}
	defer func() { require.NoError(t, s.Close()) }()

	applied, err := s.Applied()
	if err != nil {
		return applied, err
	}
	m, err := s.Marker()
	if err != nil {
		return applied, err
	}
	if applied.Index < m.Applied {
		return applied, fmt.Errorf("%w: applied up to %d, marked at %d", errHole, applied.Index, m.Applied)
	}

	it := s.NewIterator(nil, nil)
	defer it.Release()
	want := h.content(applied.Index)
	for i := 0; it.Next(); i++ {
		got := fmt.Sprintf("%s@%d", it.Key(), it.Version())
		if i >= len(want) || got != want[i] {
			return applied, fmt.Errorf("%w: applied up to %d, and pair %d is %s", errHole, applied.Index, i, got)
		}
		if i >= len(want)-int(applied.Index) && !bytes.Equal(it.Value(), h.valueOf(it.Version())) {
			return applied, fmt.Errorf("%w: the value of %s is damaged", errHole, got)
		}
		want[i] = ""
	}
	if err := it.Error(); err != nil {
		return applied, err
	}

	for _, missing := range want {
		if missing != "" {
			return applied, fmt.Errorf("%w: applied up to %d, and %s is missing", errHole, applied.Index, missing)
		}
	}
	return applied, nil
}

// eachCrash calls fn with crash images until fn returns false. It simulates each kind of loss after
// each of the disk's first changes, and after about n random later changes.
func (d *disk) eachCrash(r *rand.Rand, n int, fn func(moment int, name string, left image) bool) {
	now := d.start.clone()
	changes := d.changes
	for moment := 0; moment <= len(changes); moment++ {
		if moment > 0 {
			changes[moment-1](&now)
		}
		if moment > 5 && r.IntN(len(changes)) >= n {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(losses)) {
			l := losses[name]
			if !fn(moment, name, now.crash(r, l)) {
				return
			}
		}
	}
}

// histories returns two configurations. The small write buffer causes many journals and
// compactions, and the large write buffer causes journals of more than one block.
func histories() map[string]history {
	return map[string]history{
		"many journals":  {&opt.Options{WriteBuffer: 4 << 10, CompactionTableSize: 4 << 10, CompactionL0Trigger: 2}, 200, 8 << 10},
		"large journals": {&opt.Options{WriteBuffer: 70 << 10}, 1000, 72 << 10},
	}
}

// After any crash, the store matches some prefix of the entries, contains all entries up to the
// last Mark, and can continue from there.
func TestCrashKeepsEverythingBeforeMarker(t *testing.T) {
	testmode.OnlyDeep(t)
	for name, h := range histories() {
		t.Run(name, func(t *testing.T) {
			const entries = 190
			r := rand.New(rand.NewPCG(1, 2))
			d := newDisk(t, image{files: map[storage.FileDesc]*file{}})
			marks := h.run(t, d, asSkiffDoes, entries)

			lost := 0
			type crashed struct {
				image
				marked uint64
			}
			var again []crashed
			d.eachCrash(r, 30, func(moment int, loss string, left image) bool {
				applied, err := h.check(t, left, asSkiffDoes)
				if err != nil {
					t.Fatalf("crash after %d of %d changes, %s: %v", moment, len(d.changes), loss, err)
				}

				marked := uint64(0)
				for _, m := range marks {
					if m.moment <= moment {
						marked = max(marked, m.index)
					}
				}
				if marked > applied.Index {
					t.Fatalf("crash after %d of %d changes, %s: applied up to %d, marked at %d",
						moment, len(d.changes), loss, applied.Index, marked)
				}

				if applied.Index < entries {
					lost++
				}
				if len(again) < 10 && r.IntN(40) == 0 {
					again = append(again, crashed{left, marked})
				}
				return true
			})
			if lost == 0 {
				t.Error("no crash lost anything, so nothing was tested")
			}

			for _, left := range again {
				d := newDisk(t, left.image)
				h.run(t, d, asSkiffDoes, entries)
				d.eachCrash(r, 5, func(moment int, loss string, again image) bool { // including crashes during Open
					applied, err := h.check(t, again, asSkiffDoes)
					if err != nil || applied.Index < left.marked {
						t.Fatalf("second crash after %d of %d changes, %s: %v, applied up to %d, marked at %d",
							moment, len(d.changes), loss, err, applied.Index, left.marked)
					}
					return true
				})
			}
		})
	}
}

// crashSafeStorage is necessary: without it, the same crashes leave holes.
func TestPlainGoleveldbLosesWritesInTheMiddle(t *testing.T) {
	for _, test := range []struct {
		name          string
		history       string
		write, reopen layer
	}{
		{"journals not synced when the next one begins", "many journals", asGoleveldbDoes, asGoleveldbDoes},
		{"damaged records skipped", "large journals", asSkiffDoes, asGoleveldbDoes},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := histories()[test.history]
			d := newDisk(t, image{files: map[storage.FileDesc]*file{}})
			h.run(t, d, test.write, 190)
			var hole error
			d.eachCrash(rand.New(rand.NewPCG(1, 2)), 300, func(_ int, _ string, left image) bool {
				_, hole = h.check(t, left, test.reopen)
				return !errors.Is(hole, errHole) // a torn MANIFEST fails in another way
			})
			if !errors.Is(hole, errHole) {
				t.Errorf("got %v, want a hole; is crashSafeStorage still needed?", hole)
			}
		})
	}
}

// brokenSync fails to sync journals if broken is set.
type brokenSync struct {
	Files
	broken *bool
}

func (s brokenSync) Create(fd storage.FileDesc) (storage.Writer, error) {
	w, err := s.Files.Create(fd)
	if fd.Type != storage.TypeJournal {
		return w, err
	}
	return brokenWriter{w, s.broken}, err
}

type brokenWriter struct {
	storage.Writer
	broken *bool
}

var errSync = errors.New("bad disk")

func (w brokenWriter) Sync() error {
	if *w.broken {
		return errSync
	}
	return w.Writer.Sync()
}

// A failed journal sync stops all writes. Otherwise later writes could become durable without the
// earlier writes.
func TestFailedSyncStopsWrites(t *testing.T) {
	h := histories()["many journals"]
	d := newDisk(t, image{files: map[storage.FileDesc]*file{}})
	broken := false
	s, err := openOn(d, func(d *disk) storage.Storage {
		return &crashSafeStorage{Files: brokenSync{d, &broken}}
	}, h.o)
	require.NoError(t, err)
	require.NoError(t, s.Mark(Marker{}))
	broken = true
	if err := s.Mark(Marker{}); !errors.Is(err, errSync) {
		t.Errorf("Mark: %v, want errSync", err)
	}
	var failed error
	for i := uint64(1); i <= 100 && failed == nil; i++ {
		failed = s.Write(h.entry(t, i))
	}
	if !errors.Is(failed, errSync) {
		t.Errorf("100 writes of several journals: %v, want errSync", failed)
	}
	_ = s.Close() // goleveldb's error does not matter
}
