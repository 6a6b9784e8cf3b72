package simdisk

import (
	"maps"
	"math/rand/v2"
	"slices"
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
