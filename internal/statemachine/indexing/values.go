package indexing

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// State is the step that an index has reached. The values are part of the format.
type State byte

// The state machine maintains an index in each state but Dropping.
const (
	Building State = 'b' // rows from before the definition may have no records yet
	Checking State = 'c' // complete; a unique index is searched for duplicates
	Ready    State = 'r'
	Dropping State = 'x' // its records are being deleted; the definition goes last
)

// Definition makes the state machine maintain an index.
type Definition struct {
	State  State
	Unique bool
	// ID is random. It keeps a program that has opened a dropped index out of a new one of that name.
	ID uint64
}

// Encode returns the stored form.
func (d Definition) Encode() []byte {
	b := []byte{byte(d.State), 0}
	if d.Unique {
		b[1] = 1
	}
	return binary.BigEndian.AppendUint64(b, d.ID)
}

// DecodeDefinition is the inverse of [Definition.Encode]. An invalid value counts as Dropping.
func DecodeDefinition(b []byte) Definition {
	if len(b) == 10 {
		switch state := State(b[0]); state {
		case Building, Checking, Ready:
			return Definition{State: state, Unique: b[1] != 0, ID: binary.BigEndian.Uint64(b[2:])}
		}
	}
	return Definition{State: Dropping}
}

// List holds the index keys of a row in ascending order, each after its length plus 1 as a uvarint.
type List string

// Unindexed is the list of an unindexed row. No other list begins with a zero byte.
const Unindexed List = "\x00"

// NewList encodes keys, which are sorted and distinct.
func NewList(keys []string) List {
	var b []byte
	for _, key := range keys {
		b = append(binary.AppendUvarint(b, uint64(len(key))+1), key...)
	}
	return List(b)
}

// Keys decodes the list. ok is false for [Unindexed], and for an invalid list. A valid list has at
// most [MaxKeys] keys, each complete and greater than the one before.
func (l List) Keys() (keys []string, ok bool) {
	for rest := string(l); rest != ""; {
		// size is the key's length plus 1, and 0 in Unindexed. The varint of MaxKeySize+1 is no longer
		// than that of a uint16.
		size, width := binary.Uvarint([]byte(rest[:min(len(rest), binary.MaxVarintLen16)]))
		if width <= 0 || size == 0 || size-1 > uint64(len(rest)-width) || len(keys) == MaxKeys {
			return nil, false
		}

		key := rest[width:][:size-1]
		if len(keys) > 0 && key <= keys[len(keys)-1] {
			return nil, false
		}
		keys = append(keys, key)
		rest = rest[width+len(key):]
	}
	return keys, true
}

// Checksum is stored with each entry. It shows a reader whether its function gives the same list.
func (l List) Checksum() uint32 { return crc32.ChecksumIEEE([]byte(l)) }

// CheckLimits returns an error if an index cannot store these keys of a row.
func CheckLimits(row string, keys []string) error {
	if len(keys) > MaxKeys {
		return fmt.Errorf("%d index keys, the limit is %d", len(keys), MaxKeys)
	}

	total := 0
	for _, key := range keys {
		if len(key) > MaxKeySize {
			return fmt.Errorf("an index key of %d bytes, the limit is %d", len(key), MaxKeySize)
		}
		total += len(key) + len(row)
	}
	if total > MaxRowBytes {
		return fmt.Errorf("index entries of %d bytes, the limit is %d", total, MaxRowBytes)
	}
	return nil
}

// Digest identifies the value of a row.
type Digest [16]byte

// DigestOf returns the digest of a value.
func DigestOf(value []byte) Digest {
	sum := sha256.Sum256(value)
	return Digest(sum[:len(Digest{})])
}

// Basis says for which value of a row a declaration holds. The values are part of the format.
type Basis byte

const (
	// ForPut means the value that the same write puts, if it has the digest Value. A transaction
	// can overwrite a row after it has declared its keys.
	ForPut Basis = 'p'
	// ForRewrite is like ForPut. It also rejects the write if the row's stored list is not
	// Unindexed, and does not have the checksum Before.
	ForRewrite Basis = 'r'
	// ForStored means the stored value, if it has not changed since the log index Snapshot.
	ForStored Basis = 's'
)

// Declaration tells the state machine the index keys of a row.
type Declaration struct {
	ID       uint64 // of the Definition
	Basis    Basis
	Value    Digest
	Before   uint32
	Snapshot uint64
	List     List
}

// Encode returns the value of the declaration's operation.
func (d Declaration) Encode() []byte {
	b := make([]byte, 0, 32+len(d.List))
	b = binary.BigEndian.AppendUint64(append(b, byte(d.Basis)), d.ID)
	switch d.Basis {
	case ForPut:
		b = append(b, d.Value[:]...)
	case ForRewrite:
		b = binary.BigEndian.AppendUint32(append(b, d.Value[:]...), d.Before)
	case ForStored:
		b = binary.BigEndian.AppendUint64(b, d.Snapshot)
	}
	return append(b, d.List...)
}

// DecodeDeclaration is the inverse of [Declaration.Encode]. An invalid value gives the zero value.
func DecodeDeclaration(b []byte) Declaration {
	if len(b) < 9 {
		return Declaration{}
	}

	d := Declaration{Basis: Basis(b[0]), ID: binary.BigEndian.Uint64(b[1:])}
	switch b = b[9:]; {
	case d.Basis == ForPut && len(b) >= 16:
		d.Value, d.List = Digest(b), List(b[16:])
	case d.Basis == ForRewrite && len(b) >= 20:
		d.Value, d.Before, d.List = Digest(b), binary.BigEndian.Uint32(b[16:]), List(b[20:])
	case d.Basis == ForStored && len(b) >= 8:
		d.Snapshot, d.List = binary.BigEndian.Uint64(b), List(b[8:])
	default:
		return Declaration{}
	}
	return d
}

// Holders summarizes the entries of one key in a unique index, so that readers need no iterator, and
// can look up many keys in one request.
type Holders struct {
	// Count is the number of entries, and of unindexed rows that had such an entry.
	Count uint64
	// Named means that Row and Checksum describe the only entry. Otherwise readers scan the entries.
	// It stays false after a duplicate, since the state machine cannot search for the remaining entry.
	Named    bool
	Row      string
	Checksum uint32
}

// Encode returns the stored form.
func (h Holders) Encode() []byte {
	b := binary.AppendUvarint(make([]byte, 0, 5+len(h.Row)), h.Count)
	if h.Named {
		b = append(binary.BigEndian.AppendUint32(b, h.Checksum), h.Row...)
	}
	return b
}

// DecodeHolders is the inverse of [Holders.Encode]. nil gives the zero value.
func DecodeHolders(b []byte) Holders {
	count, width := binary.Uvarint(b)
	if width <= 0 || len(b) < width+4 {
		return Holders{Count: count}
	}
	return Holders{Count: count, Named: true, Checksum: binary.BigEndian.Uint32(b[width:]), Row: string(b[width+4:])}
}
