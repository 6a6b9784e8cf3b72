package simdisk

import (
	"io/fs"
	"path"
	"time"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// volume is an open disk. It implements disk.Volume. The fields below ended are guarded by disk.mu.
type volume struct {
	disk    *Disk
	address string        // address of the node that opened the volume
	ended   chan struct{} // closed when the volume is closed, or the disk crashes

	closeErr error // returned by all operations once ended is closed; nil before
	identity datadir.Identity
	states   map[string]bool // the open states
}

// do calls fn with exclusive access to the content. It blocks while the disk is frozen or slow. fn
// receives the injected error for this type of operation, or nil. If there is an error, fn must
// apply the failed operation's partial effects and return the error. elem is the path that the
// error names.
func (v *volume) do(o Op, elem string, fn func(c *content, fault error) error) error {
	named := func(err error) error {
		if err == nil {
			return nil
		}
		return &fs.PathError{Op: o.String(), Path: path.Join(diskPath, elem), Err: err}
	}

	if err := v.enter(o, elem); err != nil {
		return named(err)
	}
	d := v.disk
	defer d.mu.Unlock()
	err := fn(d.content, named(d.faults.of(o)))
	if d.onChange != nil && o != Read {
		d.onChange(o, elem, Copy{d.content.clone()})
	}
	return err
}

// doAtomic is like do, for operations that have no effect when they fail.
func (v *volume) doAtomic(o Op, elem string, fn func(c *content) error) error {
	return v.do(o, elem, func(c *content, fault error) error {
		if fault != nil {
			return fault
		}
		return fn(c)
	})
}

// enter waits while the disk is slow or frozen, and returns with disk.mu locked. If the volume is
// closed, it returns an error without the lock.
func (v *volume) enter(o Op, elem string) error {
	d := v.disk
	d.mu.Lock()
	waits := !d.onlyLogWaits || elem == logName && o&Sync != 0
	if delay := d.faults.delay; waits && o&Sync != 0 && delay > 0 {
		timer := time.NewTimer(delay)
		defer timer.Stop()
		d.delayed++
		d.mu.Unlock()
		select {
		case <-timer.C:
		case <-v.ended:
		}
		d.mu.Lock()
		d.delayed--
	}

	for waits && d.faults.thawed != nil && v.closeErr == nil {
		thawed := d.faults.thawed
		d.mu.Unlock()
		select {
		case <-thawed:
		case <-v.ended:
		}
		d.mu.Lock()
	}

	if v.closeErr == nil {
		d.countDown()
	}
	if v.closeErr != nil {
		d.mu.Unlock()
		return v.closeErr
	}
	return nil
}

// load reads the identity, and reports whether the disk has one.
func (v *volume) load() (known bool, err error) {
	err = v.doAtomic(Read, identityName, func(c *content) error {
		v.identity, known = c.identity, c.identity != datadir.Identity{}
		return nil
	})
	return known, err
}

// Identity implements disk.Volume.
func (v *volume) Identity() datadir.Identity {
	v.disk.mu.Lock()
	defer v.disk.mu.Unlock()
	return v.identity
}

// Update implements disk.Volume.
func (v *volume) Update(change func(*datadir.Identity)) error {
	return v.change(func(next *datadir.Identity) error { change(next); return nil })
}

// SetClusterID implements disk.Volume.
func (v *volume) SetClusterID(id string) error {
	return v.change(func(next *datadir.Identity) error { return next.SetClusterID(diskPath, id) })
}

const identityName = "skiff.json"

// change modifies the identity, and writes it if it differs. After a failed write the disk holds
// either the old or the new identity.
func (v *volume) change(change func(*datadir.Identity) error) error {
	next := v.Identity()
	if err := change(&next); err != nil || next == v.Identity() {
		return err
	}
	return v.do(replace, identityName, func(c *content, fault error) error {
		if fault == nil || toss(v.disk.random) {
			c.identity = next
		}
		if fault == nil {
			v.identity = next
		}
		return fault
	})
}

// State implements disk.Volume.
func (v *volume) State() (storage.Root, error) { return root{v}, nil }

// Raft implements disk.Volume.
func (v *volume) Raft() (*raftlog.Stores, error) {
	return &raftlog.Stores{
		Log:        raftLog{v},
		LogPath:    path.Join(diskPath, logName),
		Stable:     stableStore{v},
		StablePath: path.Join(diskPath, stableName),
		Size:       v.disk.logSize,
		Close:      func() error { return nil },
	}, nil
}

// SyncDirEntries implements disk.Volume.
func (v *volume) SyncDirEntries() error { return root{v}.syncNames() }

// Close implements disk.Volume. It does nothing after a crash.
func (v *volume) Close() error {
	v.disk.mu.Lock()
	defer v.disk.mu.Unlock()
	if v.disk.holder == v {
		v.disk.closeVolume(fs.ErrClosed)
	}
	return nil
}
