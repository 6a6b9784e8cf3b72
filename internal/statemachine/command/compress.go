package command

import (
	"bytes"
	"sync"

	"github.com/golang/snappy"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// From [LevelCompression] on, the leader compresses each large value once, like PostgreSQL's TOAST.
// The Raft log and the state store of every member then hold the leader's bytes, so replicas never
// depend on two compressors giving the same output. The leader has checked all limits before, and
// refuses values that others have compressed.

// minCompressed is the size from which a value is compressed, in bytes. Smaller values compress
// much better together, in a table's block. Only the leader uses it, so it is not part of the format.
const minCompressed = 8 << 10

// compressor holds the buffers of one call of [Compress].
type compressor struct {
	value []byte
	entry bytes.Buffer
}

var compressors = sync.Pool{New: func() any { return new(compressor) }}

// Compress returns a command whose large user values are compressed, or cmd if it has none that
// compress. It does not modify cmd.
func Compress(cmd []byte) []byte {
	if len(cmd) < minCompressed || cmd[0] != Version {
		return cmd
	}

	d := newDecoder(cmd[1:])
	defer d.release()
	c := compressors.Get().(*compressor)
	defer compressors.Put(c)
	c.entry.Reset()
	e := encoderTo(&c.entry)
	defer msgpack.PutEncoder(e)

	copied := 0 // c.entry has the equivalent of cmd[:copied]
	for writes := d.skipToWrites(); writes > 0 && d.err == nil; writes-- {
		d.skipConditions()
		for ops := d.arrayLen(); ops > 0 && d.err == nil; ops-- {
			start := len(cmd) - d.remaining()
			if op := d.op(); c.compress(&op) {
				c.entry.Write(cmd[copied:start])
				encodeOp(e, op)
				copied = len(cmd) - d.remaining()
			}
		}
	}
	if copied == 0 || d.err != nil {
		return cmd
	}

	c.entry.Write(cmd[copied:])
	return bytes.Clone(c.entry.Bytes())
}

// compress compresses the value of op if that saves a quarter of it. The value is then valid until
// the next call. It leaves out the cluster's own records, which the state machine interprets.
func (c *compressor) compress(op *Op) bool {
	if len(op.Value) < minCompressed || op.Compressed || !keyspace.Users.Has(op.Key) {
		return false
	}

	c.value = snappy.Encode(c.value[:cap(c.value)], op.Value)
	if len(c.value) > len(op.Value)/4*3 {
		return false
	}
	op.Value, op.Compressed = c.value, true
	return true
}

// PlainValue returns the value that the writer has sent. The error is [storage.ErrCorrupt].
func (op Op) PlainValue() ([]byte, error) {
	if !op.Compressed {
		return op.Value, nil
	}
	return storage.Decompress(nil, op.Value)
}

// PlainSize returns the length of [Op.PlainValue], without decompressing it. It is 0 if that value
// states no valid size.
func (op Op) PlainSize() int {
	if !op.Compressed {
		return len(op.Value)
	}
	size, _ := storage.DecompressedSize(op.Value)
	return size
}
