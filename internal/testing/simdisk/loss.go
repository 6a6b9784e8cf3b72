package simdisk

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"

	leveldb "github.com/syndtr/goleveldb/leveldb/storage"
)

// Directory maps names to inodes, and simulates which changes survive a crash. The zero inode means
// that the name does not exist.
type Directory[K, I comparable] struct {
	Now     map[K]I
	synced  map[K]I
	pending []nameChange[K, I] // since the last sync
}

// nameChange assigns an inode to a name, or removes the name.
type nameChange[K, I comparable] struct {
	name  K
	inode I
}

// NewDirectory returns a directory whose names are all durable.
func NewDirectory[K, I comparable](names map[K]I) *Directory[K, I] {
	return &Directory[K, I]{Now: names, synced: maps.Clone(names)}
}

// clone returns an independent copy, whose inodes are the results of cloneInode.
func (d *Directory[K, I]) clone(cloneInode func(I) I) *Directory[K, I] {
	c := &Directory[K, I]{Now: maps.Clone(d.Now), synced: maps.Clone(d.synced), pending: slices.Clone(d.pending)}
	for _, names := range []map[K]I{c.Now, c.synced} {
		for name, inode := range names {
			names[name] = cloneInode(inode)
		}
	}
	for i := range c.pending {
		c.pending[i].inode = cloneInode(c.pending[i].inode)
	}
	return c
}

func (c nameChange[K, I]) apply(names map[K]I) {
	var none I
	if c.inode == none {
		delete(names, c.name)
	} else {
		names[c.name] = c.inode
	}
}

// Change assigns an inode to a name, or removes the name.
func (d *Directory[K, I]) Change(name K, inode I) {
	c := nameChange[K, I]{name, inode}
	c.apply(d.Now)
	d.pending = append(d.pending, c)
}

// Sync makes the names durable.
func (d *Directory[K, I]) Sync() {
	for _, c := range d.pending {
		c.apply(d.synced)
	}
	d.pending = nil
}

// After returns the names after a crash. It calls keep for each unsynced change, to decide whether
// the change survives.
func (d *Directory[K, I]) After(keep func() bool) map[K]I {
	names := maps.Clone(d.synced)
	for _, c := range d.pending {
		if keep() {
			c.apply(names)
		}
	}
	return names
}

// File holds a file's content, and tracks which part of it survives a crash.
type File struct {
	Data   []byte // append-only
	synced []byte // the content at the last sync
	// truncated means that synced is no longer a prefix of Data.
	truncated bool
	// holes are pages that the kernel considers written although they are not.
	holes []hole
}

type hole struct{ from, to int }

// NewFile returns a file whose content is durable.
func NewFile(data []byte) *File {
	data = slices.Clip(data)
	return &File{Data: data, synced: data}
}

// Clone returns an independent copy.
func (f *File) Clone() *File {
	c := *f
	c.Data, c.holes = slices.Clip(f.Data), slices.Clip(f.holes)
	return &c
}

// Truncate removes the content.
func (f *File) Truncate() { f.Data, f.truncated, f.holes = nil, true, nil }

// Sync makes the content durable.
func (f *File) Sync() { f.synced, f.truncated = f.written(), false }

// FailSync simulates a failed sync. As in the kernel, pages that could not be written count as
// clean afterwards, so that a later sync succeeds without them.
func (f *File) FailSync(r *rand.Rand) {
	eachPage(f.mustStay(), len(f.Data), func(from, to int) {
		if toss(r) {
			f.holes = append(f.holes, hole{from, to})
		}
	})
}

// written returns the content that a sync would make durable: Data with the holes zeroed.
func (f *File) written() []byte {
	if len(f.holes) == 0 {
		return slices.Clip(f.Data)
	}
	data := slices.Clone(f.Data)
	for _, h := range f.holes {
		clear(data[h.from:h.to])
	}
	return data
}

// mustStay returns the length of the prefix that survives every crash.
func (f *File) mustStay() int {
	if f.truncated {
		return 0
	}
	return len(f.synced)
}

// eachPage calls fn with the pages, or parts of pages, between two offsets.
func eachPage(from, to int, fn func(from, to int)) {
	const page = 4096
	for from < to {
		end := min(from+page-from%page, to)
		fn(from, end)
		from = end
	}
}

// Loss is a model of how a crash affects unsynced data. It gives only the POSIX guarantees: a
// file's synced bytes survive, and so do a directory's entries as of its last sync. Any subset of
// the later changes may survive.
type Loss struct {
	Name string
	// File returns the remaining content of a file. newest is true for the newest file of its type.
	File func(r *rand.Rand, f *File, newest bool) []byte
	// KeepName reports whether an unsynced change of a name survives.
	KeepName func(r *rand.Rand) bool
}

// Losses lists the crash models. The first models a killed process, and the second the worst case
// of a power loss.
var Losses = []Loss{
	{"nothing is lost", keepData, keepNames},
	{"all that was not synced is lost", loseData, loseNames},
	{"data is lost", loseData, keepNames},
	{"names are lost", keepData, loseNames},
	// The kernel writes back files, directories and a file's pages in any order. A file's new size
	// may become durable before its pages.
	{"only the newest files keep their data", keepNewestData, tossNames},
	{"each file keeps a part", keepPart, tossNames},
	{"pages are lost", losePages, tossNames},
}

// SortedFiles returns the keys of names sorted by file number and type, without goleveldb's CURRENT
// file.
func SortedFiles[I any](names map[leveldb.FileDesc]I) []leveldb.FileDesc {
	fds := slices.DeleteFunc(slices.Collect(maps.Keys(names)), leveldb.FileDesc.Zero)
	slices.SortFunc(fds, func(a, b leveldb.FileDesc) int {
		return cmp.Or(cmp.Compare(a.Num, b.Num), cmp.Compare(a.Type, b.Type))
	})
	return fds
}

// IsNewest reports whether no file of the same type is newer than fd.
func IsNewest[I any](fd leveldb.FileDesc, names map[leveldb.FileDesc]I) bool {
	for other := range names {
		if other.Type == fd.Type && other.Num > fd.Num {
			return false
		}
	}
	return true
}

func toss(r *rand.Rand) bool { return r.IntN(2) == 0 }

func keepNames(*rand.Rand) bool   { return true }
func loseNames(*rand.Rand) bool   { return false }
func tossNames(r *rand.Rand) bool { return toss(r) }

func keepData(_ *rand.Rand, f *File, _ bool) []byte { return f.written() }
func loseData(_ *rand.Rand, f *File, _ bool) []byte { return f.synced }

func keepNewestData(_ *rand.Rand, f *File, newest bool) []byte {
	if newest {
		return f.written()
	}
	return f.synced
}

func keepPart(r *rand.Rand, f *File, _ bool) []byte {
	if f.truncated && toss(r) {
		return f.synced
	}
	from, data := f.mustStay(), f.written()
	return data[:from+r.IntN(len(data)-from+1)]
}

func losePages(r *rand.Rand, f *File, _ bool) []byte {
	if f.truncated && toss(r) {
		return f.synced
	}
	left := slices.Clone(f.written())
	eachPage(f.mustStay(), len(left), func(from, to int) {
		if r.IntN(4) == 0 {
			clear(left[from:to])
		}
	})
	return left
}
