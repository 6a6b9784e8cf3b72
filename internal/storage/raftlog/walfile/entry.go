package walfile

import (
	"bytes"
	"encoding/binary"
	"io"

	"github.com/hashicorp/raft"
)

// entryCodec is the id of the only supported entry format, raft-wal's BinaryCodec: index, term,
// type, data, extensions and time, with numbers and lengths as varints.
const entryCodec = 1

// AppendEntry appends an entry to buf, in the format of a segment.
func AppendEntry(buf []byte, entry *raft.Log) ([]byte, error) {
	if buf == nil {
		const maxOverhead = 5*binary.MaxVarintLen64 + 16 // the five varints, and the time
		buf = make([]byte, 0, maxOverhead+len(entry.Data)+len(entry.Extensions))
	}
	buf = binary.AppendUvarint(buf, entry.Index)
	buf = binary.AppendUvarint(buf, entry.Term)
	buf = binary.AppendUvarint(buf, uint64(entry.Type))
	buf = append(binary.AppendUvarint(buf, uint64(len(entry.Data))), entry.Data...)
	buf = append(binary.AppendUvarint(buf, uint64(len(entry.Extensions))), entry.Extensions...)
	return entry.AppendedAt.AppendBinary(buf)
}

// DecodeEntry is the inverse of AppendEntry. The entry does not alias data.
func DecodeEntry(data []byte, entry *raft.Log) error {
	err := decodeInPlace(data, entry)
	entry.Data, entry.Extensions = bytes.Clone(entry.Data), bytes.Clone(entry.Extensions)
	return err
}

// entryIndex returns the index of the entry that data begins with, or 0 if it has none.
func entryIndex(data []byte) uint64 {
	index, _ := binary.Uvarint(data)
	return index
}

// decodeInPlace is DecodeEntry in constant time. The entry aliases data.
func decodeInPlace(data []byte, entry *raft.Log) error {
	d := decoder{data: data}
	entry.Index = d.number()
	entry.Term = d.number()
	entry.Type = raft.LogType(d.number())
	entry.Data = d.bytes()
	entry.Extensions = d.bytes()
	if d.truncated {
		return io.ErrUnexpectedEOF
	}
	return entry.AppendedAt.UnmarshalBinary(d.data)
}

// decoder consumes the fields of an encoded entry from data. It sets truncated if a field is
// incomplete.
type decoder struct {
	data      []byte
	truncated bool
}

func (d *decoder) number() uint64 {
	v, n := binary.Uvarint(d.data)
	if n <= 0 {
		d.truncated = true
		return 0
	}
	d.data = d.data[n:]
	return v
}

func (d *decoder) bytes() []byte {
	n := d.number()
	if n > uint64(len(d.data)) {
		d.truncated = true
	}
	if n == 0 || d.truncated {
		return nil
	}
	b := d.data[:n]
	d.data = d.data[n:]
	return b
}
