package command

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Decode decodes a log entry. It never panics, and its memory use is proportional to len(b),
// whatever lengths b claims. Keys and values in the command alias b, so b must not be modified.
// Appending to a key or value is safe, and copies it.
func Decode(b []byte) (*Command, error) {
	if len(b) == 0 {
		return nil, fmt.Errorf("%w: empty", ErrMalformed)
	}
	if b[0] != Version {
		return nil, fmt.Errorf("%w: version %d, this program knows %d", ErrMalformed, b[0], Version)
	}
	d := newDecoder(b[1:])
	c := d.command()
	if err := d.end(); err != nil {
		return nil, err
	}
	return c, nil
}

// DecodeWrite decodes the result of EncodeWrite. It gives the same guarantees as Decode, because
// the input may come from a peer or a client.
func DecodeWrite(b []byte) (Write, error) {
	d := newDecoder(b)
	w := d.write()
	return w, d.end()
}

// decoder stores the first error, so that callers do not have to check each step.
type decoder struct {
	input []byte
	src   bytes.Reader // reads input
	mp    *msgpack.Decoder
	err   error
}

func newDecoder(b []byte) *decoder {
	d := &decoder{input: b, mp: msgpack.GetDecoder()}
	d.src.Reset(b)
	d.mp.Reset(&d.src)
	return d
}

// remaining returns the number of unread bytes. msgpack does not buffer a bytes.Reader.
func (d *decoder) remaining() int { return d.src.Len() }

// end releases the decoder, and returns the first error. Unread input is an error too.
func (d *decoder) end() error {
	d.release()
	if d.err == nil && d.remaining() != 0 {
		d.fail("%d bytes left over", d.remaining())
	}
	return d.err
}

// release returns the msgpack decoder to its pool.
func (d *decoder) release() {
	msgpack.PutDecoder(d.mp)
	d.mp = nil
}

// fail records an [ErrMalformed], unless there is an earlier error.
func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(format, args...))
	}
}

// unknown records an [ErrUnknown], unless there is an earlier error.
func (d *decoder) unknown(what string, number uint8) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s %d", ErrUnknown, what, number)
	}
}

// command reads a command's kind, and then the fields of that kind. Errors are left in d.err.
func (d *decoder) command() *Command {
	c := &Command{}
	c.Kind, c.Order = d.kind()
	switch c.Kind {
	case KindInit:
		c.ClusterID = d.bytes()
		if d.err == nil && len(c.ClusterID) != 16 {
			d.fail("cluster id of %d bytes", len(c.ClusterID))
		}
	case KindAdmit:
		c.Address = string(d.bytes())
		c.Incarnation = d.bytes()
		if d.err == nil && len(c.Incarnation) != 16 {
			d.fail("incarnation of %d bytes", len(c.Incarnation))
		}
	case KindLocation:
		c.Address = string(d.bytes())
		c.Location = Location{Region: string(d.bytes()), Zone: string(d.bytes()), Standby: d.uintUpTo(1) == 1}
	case KindRegister:
		c.Proof = d.proof()
	case KindWrite:
		c.Session = d.uint()
		c.Proof = d.proof()
		c.Seq = d.uint()
		c.Low = d.uint()
		c.Kept = d.spansBelow(c.Low) // older sequence numbers whose outcomes must be retained
		c.Writes = d.writes(c.Seq)
	case KindResolve:
		c.Session = d.uint()
		c.Proof = d.proof()
		c.Seq = d.uintUpTo(math.MaxUint64 - 1) // so that Seq+1 does not overflow
	case KindEnd:
		c.Session = d.uint()
		c.Proof = d.proof()
	case KindAccess:
		c.Access = d.bytes()
	case KindSessionAccess:
		c.Session = d.uint()
		c.Proof = d.proof()
		c.Seq = d.uintUpTo(math.MaxUint64 - 1)
		c.Low = d.uint()
		c.Kept = d.spansBelow(c.Low)
		c.Access = d.bytes()
	case KindPrevious:
		c.Prefixes = d.prefixes()
	case KindLevel:
		c.Level = d.uint()
		c.Since = string(d.bytes())
	default:
		d.unknown("kind", uint8(c.Kind))
	}
	return c
}

// MaxPrefixes is the maximum number of prefixes in a KindPrevious command.
const MaxPrefixes = 1024

// prefixes reads an array of at most MaxPrefixes key prefixes.
func (d *decoder) prefixes() (prefixes [][]byte) {
	n := d.arrayLen()
	if n > MaxPrefixes {
		d.fail("%d prefixes", n)
	}
	for range n {
		if d.err != nil {
			return nil
		}
		prefixes = append(prefixes, d.bytes())
	}
	return prefixes
}

// writes reads an array of writes whose sequence numbers start at seq.
func (d *decoder) writes(seq uint64) []Write {
	n := d.arrayLen()
	if n > MaxWrites || uint64(n) > math.MaxUint64-seq {
		d.fail("%d writes from number %d", n, seq)
	}
	writes := make([]Write, 0, min(n, MaxWrites))
	for i := 0; i < n && d.err == nil; i++ {
		writes = append(writes, d.write())
	}
	return writes
}

// write reads one write: an array of conditions, and then an array of operations.
func (d *decoder) write() Write {
	const maxReserved = 256 // elements; the input may claim more than it holds

	var w Write
	n := d.arrayLen()
	w.Conditions = slices.Grow(w.Conditions, min(n, maxReserved))
	for i := 0; i < n && d.err == nil; i++ {
		w.Conditions = append(w.Conditions, d.condition())
	}

	n = d.arrayLen()
	w.Ops = slices.Grow(w.Ops, min(n, maxReserved))
	for i := 0; i < n && d.err == nil; i++ {
		w.Ops = append(w.Ops, d.op())
	}
	return w
}

// op is the inverse of encodeOp: after the key, nil marks a deletion, and the number OpAppend an
// append.
func (d *decoder) op() Op {
	op := Op{Key: d.key()}
	switch {
	case d.skipIf(msgpcode.Nil):
		op.Kind = OpDelete
		return op
	case d.skipIf(byte(OpAppend)):
		op.Kind = OpAppend
	}
	op.Compressed = d.skipIf(byte(opCompressed))
	op.Value = d.bytes()
	return op
}

func (d *decoder) condition() Condition {
	c := Condition{Kind: ConditionKind(d.uintUpTo(math.MaxUint8)), Key: d.key()}
	switch c.Kind {
	case CondVersion, CondLease:
		c.Version = d.uint()
	case CondRange:
		c.Limit = d.bytes()
		c.Version = d.uint()
	case CondPresent:
	case CondValue:
		c.Value = d.bytes()
	default:
		d.unknown("condition", uint8(c.Kind))
	}
	return c
}

func (d *decoder) uint() uint64 {
	if d.err != nil {
		return 0
	}
	n, err := d.mp.DecodeUint64()
	if err != nil {
		d.fail("number: %v", err)
	}
	return n
}

// uintUpTo reads a number, and rejects it if it exceeds max. Truncating it would change its
// meaning.
func (d *decoder) uintUpTo(max uint64) uint64 {
	n := d.uint()
	if n > max {
		d.fail("number %d is above %d", n, max)
		return 0
	}
	return n
}

// arrayLen reads the length of an array. Each element takes at least one byte, so arrayLen rejects
// a length that exceeds the remaining input, before any memory is allocated.
func (d *decoder) arrayLen() int {
	if d.err != nil {
		return 0
	}
	n, err := d.mp.DecodeArrayLen()
	switch {
	case err != nil:
		d.fail("array: %v", err)
	case n < 0 || n > d.remaining():
		d.fail("array of %d in %d bytes", n, d.remaining())
	default:
		return n
	}
	return 0
}

// key reads a key. It refuses system keys, which hold the state machine's own records.
func (d *decoder) key() []byte {
	key := d.bytes()
	if d.err == nil && keyspace.IsSystem(key) {
		d.fail("key %.100q is a system key", key)
	}
	return key
}

// bytes reads a byte string. The result aliases the input, and has no spare capacity.
func (d *decoder) bytes() []byte {
	if d.err != nil {
		return nil
	}
	n, err := d.mp.DecodeBytesLen()
	if err != nil || n < 0 || n > d.remaining() {
		d.fail("bytes of length %d in %d (%v)", n, d.remaining(), err)
		return nil
	}
	at := len(d.input) - d.remaining()
	if _, err := d.src.Seek(int64(n), io.SeekCurrent); err != nil {
		d.fail("bytes: %v", err)
	}
	return d.input[at : at+n : at+n]
}

// proof reads the 16 bytes that authorize a command to use a session.
func (d *decoder) proof() (p Proof) {
	b := d.bytes()
	if d.err == nil && len(b) != len(p) {
		d.fail("proof of %d bytes", len(b))
	}
	copy(p[:], b)
	return p
}

// skipIf reports whether the next element is the given single byte, and skips it if so.
func (d *decoder) skipIf(element byte) bool {
	if d.err != nil {
		return false
	}
	code, err := d.mp.PeekCode()
	if err != nil {
		d.fail("value: %v", err)
		return false
	}
	if code != element {
		return false
	}
	if err := d.mp.Skip(); err != nil {
		d.fail("value: %v", err)
	}
	return true
}
