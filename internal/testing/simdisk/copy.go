package simdisk

import (
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/hashicorp/raft"
)

// Copy is an immutable copy of a disk's content.
type Copy struct{ content *content }

// Copy copies the disk, like a volume snapshot. The disk stays open. A random part of the unsynced
// data is missing from the copy.
func (d *Disk) Copy() Copy {
	d.mu.Lock()
	defer d.mu.Unlock()
	return Copy{d.content.copy(d.random, Losses[d.random.IntN(len(Losses))])}
}

// PutBack rolls the disk back to a copy. Operations on the currently open volume fail with
// [ErrCrashed].
func (d *Disk) PutBack(c Copy) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.content = c.content.copy(d.random, Losses[0])
	d.closeVolume(ErrCrashed)
}

// copy returns an independent copy of the content that would survive a crash with loss l.
func (c *content) copy(r *rand.Rand, l Loss) *content {
	return &content{identity: c.identity, states: c.crash(r, l), log: slices.Clone(c.log), stable: maps.Clone(c.stable)}
}

// Record makes the disk call onChange after each write, removal or sync, with the path of the file.
// The copy still knows which of its data is unsynced; see [Copy.Crash]. onChange runs under the
// disk's lock, so it must not use the disk.
func (d *Disk) Record(onChange func(o Op, path string, after Copy)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.onChange = onChange
}

// Crash returns what is left of the copy after a crash with loss l.
func (c Copy) Crash(r *rand.Rand, l Loss) Copy { return Copy{c.content.copy(r, l)} }

// Log returns the entries of the Raft log. The caller must not modify them.
func (c Copy) Log() []*raft.Log { return c.content.log }

// WithStatesOf returns the copy with the state stores of another.
func (c Copy) WithStatesOf(other Copy) Copy {
	mixed := *c.content
	mixed.states = other.content.states
	return Copy{&mixed}
}

// clone returns an independent copy that keeps the difference between synced and unsynced data.
func (c *content) clone() *content {
	clones := map[*inode]*inode{nil: nil} // the synced and the pending names share inodes
	var clone func(*inode) *inode
	clone = func(i *inode) *inode {
		if _, done := clones[i]; !done {
			clones[i] = &inode{File: *i.Clone()}
			if i.files != nil {
				clones[i].files = i.files.clone(clone)
			}
		}
		return clones[i]
	}

	return &content{
		identity: c.identity,
		states:   c.states.clone(clone),
		log:      slices.Clip(c.log),
		stable:   maps.Clone(c.stable),
	}
}
