package statemachine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// For the key prefixes that a KindPrevious command has set, the store retains the values that
// writes overwrite, up to these limits. Retention is deterministic: it depends only on the log.
const (
	maxPrevious      = 64 << 20 // total bytes
	maxPreviousEntry = 16 << 20 // bytes per log entry; further values are omitted
	previousCost     = 256      // overhead that is charged per log entry, in bytes
)

// previousValues records previous values, and tracks the stored records so that the oldest can be
// deleted. There is one record per log entry. For each overwritten key it contains three uvarints
// and the old value: the change number as a delta, the old version, and the value's length plus 1
// (0 if the value is omitted).
type previousValues struct {
	config     *atomic.Pointer[storage.PrevValueConfig] // points to Machine.prevConfig
	saved      *storage.PrevValueConfig                 // the configuration that was last saved
	records    []recordInfo                             // the stored records, by ascending index
	totalBytes int                                      // total size of records

	// These fields describe the entry that is being applied.
	changeCount int    // number of changes so far
	entryBytes  int    // bytes of previous values so far, including omitted values that were read
	entryRecord []byte // the encoded record so far
	lastChange  int    // number of the last change in entryRecord
}

// recordInfo describes the stored record of the values that one log entry has overwritten: its log
// index, and its size including previousCost.
type recordInfo struct {
	index uint64
	size  int
}

// loadPrevious reads from a store for which key prefixes overwritten values are retained, and the
// sizes of the records that hold those values.
func (m *Machine) loadPrevious(store *storage.Store) (*previousValues, error) {
	config, err := store.PrevValueConfig()
	if err != nil {
		return nil, err
	}
	p := &previousValues{config: &m.prevConfig, saved: &config}
	return p, store.EachPrevious(func(index uint64, size int) { p.addRecord(index, size) })
}

// addRecord counts the record of the log entry at index towards the retention limit, maxPrevious.
func (p *previousValues) addRecord(index uint64, size int) {
	p.records = append(p.records, recordInfo{index: index, size: size + previousCost})
	p.totalBytes += size + previousCost
}

// set replaces the key prefixes whose overwritten values are retained. Watches can ask for those
// values for the log entries after index.
func (p *previousValues) set(prefixes [][]byte, index uint64) {
	p.config.Store(&storage.PrevValueConfig{Prefixes: prefixes, Since: index})
}

// retainsPrefix reports whether previous values are retained for all internal keys with a prefix.
func retainsPrefix(config *storage.PrevValueConfig, prefix []byte) bool {
	return slices.ContainsFunc(config.Prefixes, func(p []byte) bool { return bytes.HasPrefix(prefix, p) })
}

// recordPrevious appends the current version and value of key to the log entry's record of previous
// values, which watches can request. It does so only under the configured key prefixes. It must be
// called before every put and deletion, because it also numbers the entry's changes.
func (b *batch) recordPrevious(key []byte) error {
	p := b.m.previous
	change := p.changeCount
	p.changeCount++

	if !retainsPrefix(p.config.Load(), key) {
		return nil
	}

	var value []byte
	var version uint64
	var err error
	if p.entryBytes < maxPreviousEntry {
		value, version, err = b.get(key)
	} else { // the entry's limit is reached, so record only the version
		version, err = b.version(key)
	}
	if err != nil || version == 0 { // version 0: the key did not exist
		return err
	}

	sizePlusOne := 0 // 0 means that the value is omitted
	p.entryBytes += len(value)
	if p.entryBytes <= maxPreviousEntry && value != nil {
		sizePlusOne = len(value) + 1
	} else {
		value = nil
	}

	// Three uvarints precede the value: the change number as a delta, the version, and the size.
	p.entryRecord = binary.AppendUvarint(p.entryRecord, uint64(change-p.lastChange))
	p.entryRecord = binary.AppendUvarint(p.entryRecord, version)
	p.entryRecord = append(binary.AppendUvarint(p.entryRecord, uint64(sizePlusOne)), value...)
	p.lastChange = change
	return nil
}

// endEntry stores the values that the log entry at index has overwritten, as one record, and resets
// the state for the next entry. It deletes the oldest records while the total exceeds maxPrevious.
func (p *previousValues) endEntry(index uint64, changes *storage.Batch) {
	if len(p.entryRecord) > 0 {
		changes.SetPrevious(index, p.entryRecord)
		p.addRecord(index, len(p.entryRecord))
	}

	p.changeCount = 0
	p.lastChange = 0
	p.entryBytes = 0
	p.entryRecord = p.entryRecord[:0]

	for p.totalBytes > maxPrevious && len(p.records) > 1 {
		oldest := p.records[0]
		changes.DeletePrevious(oldest.index)
		p.records = p.records[1:]
		p.totalBytes -= oldest.size
		// From now on, watches get previous values only for later entries.
		if config := p.config.Load(); oldest.index > config.Since {
			p.config.Store(&storage.PrevValueConfig{Prefixes: config.Prefixes, Since: oldest.index})
		}
	}
}

// save adds the retention settings (key prefixes and start index) to a batch if they have changed.
func (p *previousValues) save(changes *storage.Batch) error {
	config := p.config.Load()
	if config == p.saved {
		return nil
	}
	p.saved = config
	return changes.SetPrevValueConfig(*config)
}

// setPrevious sets the prefixes whose previous values are retained. The caller must be an admin.
func (b *batch) setPrevious(c *command.Command, index uint64) command.Result {
	r := command.Result{Index: index}
	if b.checksCaller() && b.permissions.Check(b.caller, access.Administration) != nil {
		r.Status = command.StatusDenied
		return r
	}
	b.m.previous.set(c.Prefixes, index)
	return r
}

// Previous is the value that a change has overwritten.
type Previous struct {
	Version uint64 // the key's version before the change; 0 if it did not exist
	Value   []byte // nil if the size limit was exceeded
}

// Previous returns the previous values of a log entry, keyed by the position of the change within
// the entry. known is false if the entry is outside the range for which previous values are
// retained.
func (m *Machine) Previous(index uint64) (values map[int]Previous, known bool, err error) {
	if len(m.prevConfig.Load().Prefixes) == 0 {
		return nil, false, nil
	}

	var data []byte
	err = m.Read(func(store *storage.Store) (err error) {
		data, err = store.Previous(index)
		return err
	})
	if err == nil {
		values, err = decodePrevious(data)
	}
	return values, index > m.prevConfig.Load().Since, err // checked last: the record may be deleted during the read
}

// KeepsPrevious reports whether previous values are retained for all internal keys with a prefix.
func (m *Machine) KeepsPrevious(prefix []byte) bool {
	return retainsPrefix(m.prevConfig.Load(), prefix)
}

// KeepsPreviousOnlyOf reports whether previous values are retained for exactly these prefixes.
func (m *Machine) KeepsPreviousOnlyOf(prefixes [][]byte) bool {
	sorted := func(p [][]byte) [][]byte { return slices.SortedFunc(slices.Values(p), bytes.Compare) }
	return slices.EqualFunc(sorted(m.prevConfig.Load().Prefixes), sorted(prefixes), bytes.Equal)
}

// PreviousSince returns the log index after which previous values are available.
func (m *Machine) PreviousSince() uint64 { return m.prevConfig.Load().Since }

// decodePrevious decodes the values that one log entry has overwritten, by the number of the change
// in the entry. Each has three uvarints, followed by the value: the change number as a delta, the
// old version, and the value's size plus 1.
func decodePrevious(b []byte) (map[int]Previous, error) {
	values := map[int]Previous{}
	change := uint64(0)

	readUvarint := func() uint64 {
		n, width := binary.Uvarint(b)
		if width <= 0 {
			b = nil
			return 1 << 62 // too large for a change number or a size
		}
		b = b[width:]
		return n
	}

	for len(b) > 0 {
		change += readUvarint()
		version := readUvarint()
		sizePlusOne := readUvarint() // 0 if the value is omitted
		if change >= 1<<31 || sizePlusOne > uint64(len(b))+1 {
			return nil, fmt.Errorf("%w: invalid record of previous values", storage.ErrCorrupt)
		}

		p := Previous{Version: version}
		if sizePlusOne > 0 {
			size := sizePlusOne - 1
			p.Value = b[:size:size]
			b = b[size:]
		}
		values[int(change)] = p
	}
	return values, nil
}
