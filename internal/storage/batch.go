package storage

import (
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/vmihailenco/msgpack/v5"
)

// Batch collects writes that are applied atomically. It copies keys and values.
type Batch struct {
	b       leveldb.Batch
	value   []byte // scratch buffer
	deletes bool   // Delete has been called
}

// Reset empties a batch for reuse. It keeps the batch's memory only if the batch was no larger than
// the store's write buffer, so that the many small stores of a Network hold little memory.
func (s *Store) Reset(b *Batch) {
	if b.Size() > s.throttle.buffer {
		*b = Batch{}
	}
	b.b.Reset()
	b.deletes = false
}

// Put stores a value written at log index version.
func (b *Batch) Put(key, value []byte, version uint64) {
	b.PutWith(key, value, Header{Version: version})
}

// PutWith stores a value with its header.
func (b *Batch) PutWith(key, value []byte, h Header) {
	b.value = h.AppendValue(b.value[:0], value)
	b.b.Put(key, b.value)
}

// Delete removes a key.
func (b *Batch) Delete(key []byte) {
	b.b.Delete(key)
	b.deletes = true
}

// SetApplied records the index and term of the last log entry that the batch applies.
func (b *Batch) SetApplied(p Position) error { return b.setSystem(keyApplied, &p) }

// SetConfiguration records the Raft configuration.
func (b *Batch) SetConfiguration(c Configuration) error { return b.setSystem(keyConfig, &c) }

// SetLevel records the cluster's feature level, which determines what the state store and the log
// may contain.
func (b *Batch) SetLevel(l Level) error { return b.setSystem(keyLevel, &l) }

// SetAccess records the encoded table of roles and their permissions.
func (b *Batch) SetAccess(table []byte) { b.b.Put(keyAccess, table) }

// SetClusterID records the cluster's id.
func (b *Batch) SetClusterID(id []byte) { b.b.Put(keyCluster, id) }

// SetAdmitted records which process the leader has most recently accepted as the member at an
// address. identity is an encoded statemachine.Admission, which contains the random id of the
// process's data directory.
func (b *Batch) SetAdmitted(address string, identity []byte) {
	b.b.Put(append(append([]byte(nil), prefixAdmitted...), address...), identity)
}

// DeleteAdmitted deletes the record that [Batch.SetAdmitted] stored for an address.
func (b *Batch) DeleteAdmitted(address string) {
	b.b.Delete(append(append([]byte(nil), prefixAdmitted...), address...))
}

// SetLocation records the region, zone and standby flag of the member at an address.
func (b *Batch) SetLocation(address string, l Location) error {
	return b.setSystem(slices.Concat(prefixLocations, []byte(address)), &l)
}

// DeleteLocation deletes the location of the member at an address.
func (b *Batch) DeleteLocation(address string) {
	b.b.Delete(slices.Concat(prefixLocations, []byte(address)))
}

// SetSession records an encoded client session. Sessions deduplicate retried writes.
func (b *Batch) SetSession(id uint64, data []byte) { b.b.Put(sessionKey(id), data) }

// DeleteSession deletes a session.
func (b *Batch) DeleteSession(id uint64) { b.b.Delete(sessionKey(id)) }

// SetRecentHead stores the header of package conflict's record of recently written keys, against
// which optimistic transactions are checked. The header says how far back the record reaches. If
// data is nil, SetRecentHead deletes the header.
func (b *Batch) SetRecentHead(data []byte) {
	if data == nil {
		b.b.Delete(keyRecent)
	} else {
		b.b.Put(keyRecent, data)
	}
}

// SetRecentEntry records the keys that a log entry has written, so that later transactions can be
// checked for conflicts with it.
func (b *Batch) SetRecentEntry(index uint64, data []byte) {
	b.b.Put(numberedKey(prefixRecent, index), data)
}

// DeleteRecentEntry deletes the record that [Batch.SetRecentEntry] stored for a log entry.
func (b *Batch) DeleteRecentEntry(index uint64) { b.b.Delete(numberedKey(prefixRecent, index)) }

// SetPrevValueConfig records for which keys, and since when, the store retains overwritten values
// for watches.
func (b *Batch) SetPrevValueConfig(k PrevValueConfig) error {
	return b.setSystem(keyPrevValueConfig, &k)
}

// SetPrevious records the values that a log entry has overwritten.
func (b *Batch) SetPrevious(index uint64, data []byte) {
	b.b.Put(numberedKey(prefixPrevious, index), data)
}

// DeletePrevious deletes the record that [Batch.SetPrevious] stored for a log entry.
func (b *Batch) DeletePrevious(index uint64) { b.b.Delete(numberedKey(prefixPrevious, index)) }

// SetNoEffect records which writes of a log entry had no effect, because they were rejected or were
// duplicates. Watches must not report such writes.
func (b *Batch) SetNoEffect(index uint64, data []byte) {
	b.b.Put(numberedKey(prefixNoEffect, index), data)
}

// DeleteNoEffect deletes the record that [Batch.SetNoEffect] stored for a log entry.
func (b *Batch) DeleteNoEffect(index uint64) { b.b.Delete(numberedKey(prefixNoEffect, index)) }

// setSystem stores a value under a system key, encoded as msgpack.
func (b *Batch) setSystem(key []byte, value any) error {
	data, err := msgpack.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode %s: %w", key[1:], err)
	}
	b.b.Put(key, data)
	return nil
}

// DeleteEntryRecords deletes the per-entry records of previous values and of writes without effect.
// It is for a state store whose Raft log is about to be emptied.
func (s *Store) DeleteEntryRecords() error {
	var b Batch // at most about a million short keys
	for _, prefix := range [][]byte{prefixNoEffect, prefixPrevious} {
		err := s.eachSystem(prefix, nil, func(rest, _ []byte) error {
			b.b.Delete(slices.Concat(prefix, rest))
			return nil
		})
		if err != nil {
			return err
		}
	}
	return s.Write(&b)
}

// Size returns the size of the batch in bytes.
func (b *Batch) Size() int { return len(b.b.Dump()) }

// Write applies a batch atomically. It does not sync: the batch is durable after the next synced
// write, such as [Store.Mark]. After an error the store accepts no more writes.
func (s *Store) Write(b *Batch) error { return s.writeBatch(b, nil) }

// WriteSynced is like [Store.Write], but the batch is durable when it returns nil.
func (s *Store) WriteSynced(b *Batch) error { return s.writeBatch(b, &opt.WriteOptions{Sync: true}) }

// writeBatch writes a batch, and updates the counters that decide when to slow the writer down,
// when to merge level 0 for faster reads, and when to compact tombstones and other garbage away.
func (s *Store) writeBatch(b *Batch, wo *opt.WriteOptions) error {
	if err := s.rlockIfOpen(); err != nil {
		return err
	}
	defer s.mu.RUnlock()
	err := s.write(b, wo)
	s.throttle.written += b.Size()
	s.readStats.written.Add(int64(b.Size()))
	s.countWrite(b.Size())
	if err == nil && b.deletes {
		s.recordDeletions(&b.b)
	}
	return err
}

// write passes a batch to goleveldb, unless an earlier write has failed. The caller holds s.mu for
// reading.
func (s *Store) write(b *Batch, wo *opt.WriteOptions) error {
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	return s.writeLocked(b, wo)
}

// writeLocked is write for a caller that also holds s.writing.
func (s *Store) writeLocked(b *Batch, wo *opt.WriteOptions) error {
	s.values.beginWrite(&b.b)
	err := s.failure.write(func() error { return s.checkDamage(s.db.Write(&b.b, wo)) })
	s.values.endWrite()
	if err == nil {
		s.samples.recordWrites(&b.b)
	}
	return err
}

// Mark takes a Raft snapshot without copying any data: it makes all writes so far durable, and
// stores m, which names the log position that they cover. It may be called while another goroutine
// writes.
func (s *Store) Mark(m Marker) error { return s.WriteMarked(&Batch{}, m) }

// WriteMarked combines [Store.Write] and [Store.Mark] atomically: after a crash the store contains
// both the batch and the marker, or neither.
func (s *Store) WriteMarked(b *Batch, m Marker) error {
	if err := b.setSystem(keyMarker, &m); err != nil {
		return err
	}
	if err := s.rlockIfOpen(); err != nil {
		return err
	}
	defer s.mu.RUnlock()
	err := s.write(b, &opt.WriteOptions{Sync: true})
	if err == nil {
		s.marked.Store(&m.Position)
	}
	return err
}
