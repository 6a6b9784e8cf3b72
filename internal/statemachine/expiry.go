package statemachine

import (
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// From command.LevelExpiry on, the header of a stored value names the key's lease and its expiry.
// Only a write with an attachment or with command.ExpiryCheck looks at headers.

// beginLabeling runs when the cluster reaches command.LevelExpiry. If the cluster has ever had a
// lease, it records that attached keys may lack their header. The leader then adds those.
func (b *batch) beginLabeling() error {
	hadLeases, err := b.hadLeases()
	if hadLeases {
		b.storeOp(command.Op{Key: keyspace.Unlabeled}, storage.Header{Version: b.last.Index})
	}
	return err
}

// hadLeases reports whether the cluster has ever granted a lease.
func (b *batch) hadLeases() (bool, error) {
	version, err := b.version(keyspace.LeaseKeeper)
	return version != 0, err
}

// checkExpiries implements command.ExpiryCheck, if the conditions have it. It looks up only keys
// that a condition covers.
func (b *batch) checkExpiries(w command.Write, lifetimes map[string]command.Lifetime) (*command.Rejection, error) {
	conditions, checks := command.WithoutExpiryCheck(w.Conditions)
	if !checks {
		return nil, nil
	}
	if hadLeases, err := b.hadLeases(); !hadLeases {
		return nil, err
	}

	read := command.NewReadSet(conditions)
	for i, op := range w.Ops {
		if _, chosen := lifetimes[string(op.Key)]; chosen || !read.Rewrites(op) {
			continue
		}
		if info, err := b.info(op.Key); err != nil || info.Lease != 0 {
			return command.NoExpiryChosen(i), err
		}
	}
	return nil, nil
}

// resolveKept replaces each command.ExpiryKept in lifetimes by what the key has before the write. It
// rejects the write if such a key is absent: the key may have just expired, and would return for good.
func (b *batch) resolveKept(ops []command.Op, lifetimes map[string]command.Lifetime) (*command.Rejection, error) {
	for i, op := range ops {
		if lifetimes[string(op.Key)].Expiry != command.ExpiryKept {
			continue
		}

		info, err := b.info(op.Key)
		if err != nil || info.Version == 0 {
			return command.NoExpiryChosen(i), err
		}
		lifetimes[string(op.Key)] = command.Lifetime{Lease: info.Lease, Expiry: info.Expiry}
	}
	return nil, nil
}

// applyOps applies the operations of a write whose conditions hold, unless it leaves the expiry of a
// key open.
func (b *batch) applyOps(w command.Write, index uint64) (rejection *command.Rejection, err error) {
	var lifetimes map[string]command.Lifetime
	if b.level >= command.LevelExpiry {
		lifetimes = w.Lifetimes()
		if rejection, err = b.checkExpiries(w, lifetimes); err != nil || rejection != nil {
			return rejection, err
		}
	}
	if lifetimes != nil {
		return b.applyWithLifetimes(w, lifetimes, index)
	}

	for _, op := range w.Ops {
		if err := b.recordPrevious(op.Key); err != nil { // the overwritten value, for watches
			return nil, err
		}
		b.applyOp(op, storage.Header{Version: index})
	}
	return nil, nil
}

// applyWithLifetimes is applyOps for a write with operations on attachments.
func (b *batch) applyWithLifetimes(
	w command.Write, lifetimes map[string]command.Lifetime, index uint64,
) (*command.Rejection, error) {
	if rejection, err := b.resolveKept(w.Ops, lifetimes); err != nil || rejection != nil {
		return rejection, err
	}

	apply := func(op command.Op) {
		l := lifetimes[string(op.Key)]
		b.applyOp(op, storage.Header{Version: index, Lease: l.Lease, Expiry: l.Expiry})
	}

	released := map[string]bool{}
	for _, op := range w.Ops {
		err := b.recordPrevious(op.Key) // it counts each operation, as the feed does
		if err != nil {
			return nil, err
		}

		switch instruction, key := w.Classify(&op); instruction {
		case command.TTLNone:
			apply(op)
		case command.TTLAttach, command.TTLDetach:
			if !released[string(key)] { // otherwise release has stored the attachment, if the key needs one
				apply(op)
			}
		case command.TTLKeep, command.TTLDrop, command.TTLSuspend: // they act through lifetimes
		case command.TTLRelease:
			released[string(key)] = true
			err = b.release(key, lifetimes[string(key)])
		case command.TTLLabel:
			if !released[string(key)] {
				err = b.label(key, op.Key)
			}
		case command.TTLUnlabel:
			err = b.setLifetime(key, command.Lifetime{})
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// release implements command.Release.
func (b *batch) release(key []byte, l command.Lifetime) error {
	if _, isOwned := b.owners.firstRejected([]command.Op{{Key: key}}, nil); isOwned {
		return nil
	}
	info, err := b.info(key)
	if err != nil || info.Lease == 0 {
		return err
	}
	if leaseVersion, err := b.version(keyspace.Lease(info.Lease)); err != nil || leaseVersion != 0 {
		return err
	}

	// A lease also deletes a key that has the version of its attachment. With this entry's index, that
	// would hit a permanent put later in the entry. No write has the index 1.
	if l.NeedsAttachment() {
		b.storeOp(command.Attach(command.Op{Key: key}, l), storage.Header{Version: 1})
	}
	return b.setLifetime(key, l)
}

// label names the lease in the header of a key that was attached below command.LevelExpiry. Such a
// key and its attachment have the same version until the key is overwritten.
func (b *batch) label(key, attachment []byte) error {
	if keyspace.IsSystem(key) {
		return nil
	}
	value, version, err := b.get(attachment)
	if err != nil {
		return err
	}
	if info, err := b.info(key); err != nil || info.Version != version || info.Lease != 0 {
		return err
	}

	l := command.Lifetime{Lease: keyspace.AttachedTo(attachment), Expiry: command.AttachedExpiry(value)}
	return b.setLifetime(key, l)
}

// setLifetime changes the header of a key, if the key exists. The key keeps its value and its
// version, so conditions and watches see no change.
func (b *batch) setLifetime(key []byte, l command.Lifetime) error {
	if keyspace.IsSystem(key) {
		return nil
	}
	value, version, err := b.get(key)
	if err != nil || version == 0 {
		return err
	}

	b.storeOp(command.Op{Key: key, Value: value}, storage.Header{Version: version, Lease: l.Lease, Expiry: l.Expiry})
	return nil
}
