// Package command defines the entries of the Raft log: versioned commands in msgpack, and the
// results of applying them.
//
// An entry is one version byte followed by msgpack values, starting with the command's kind. Each
// write is encoded separately ([EncodeWrite]). [EncodeWrites] concatenates encoded writes into one
// command, without encoding them again.
//
// All members must decode an entry in the same way. A node that receives an unknown version or kind
// must stop rather than skip the entry, because the other members have applied it.
//
// Nodes of released versions write and read the same log. So existing encodings must never change.
// A new feature needs a new kind and a new feature level, see [SupportedLevels].
package command

import (
	"bytes"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/vmihailenco/msgpack/v5"
)

// Version is the first byte of each entry.
const Version = 3

// Kind is the type of a command.
type Kind uint8

// The kinds of commands. The numbers are part of the format.
const (
	// KindInit sets the cluster's id. Only the first such command in the log has an effect.
	KindInit Kind = 1
	// KindRegister opens a session, whose id is the log index of the entry. It carries the
	// session's secret.
	KindRegister Kind = 2
	// KindWrite applies writes under a session, each atomically.
	KindWrite Kind = 3
	// KindAdmit admits an incarnation of a member (the random id of its data directory), for
	// example after the member restarted with an empty disk. From this entry on, it replaces the
	// member's previous incarnation.
	KindAdmit Kind = 4
	// KindResolve returns the outcome of one of a session's writes. If the write has not arrived
	// yet, it is canceled.
	KindResolve Kind = 5
	// KindEnd closes a session.
	KindEnd Kind = 6
	// KindLevel raises the feature level, see [Level].
	KindLevel Kind = 7
	// KindAccess changes roles and permissions. It requires the admin permission.
	KindAccess Kind = 8
	// KindPrevious sets the key prefixes for which previous values are retained, for watches.
	KindPrevious Kind = 9
	// KindLocation sets the location of a member.
	KindLocation Kind = 10
	// kindOrdered is an [Order], followed by a KindWrite or KindSessionAccess. It is decoded as that
	// command.
	kindOrdered Kind = 11
	// KindSessionAccess is a KindAccess under a session, where it counts as one write.
	KindSessionAccess Kind = 12
)

const maxKind = math.MaxUint8

// ErrMalformed means that bytes are not a command of this version.
var ErrMalformed = errors.New("malformed command")

// ErrUnknown means that this version does not know the kind of a command or a condition. It matches
// [ErrMalformed].
var ErrUnknown = fmt.Errorf("%w: it may come from a newer version of Skiff", ErrMalformed)

// Command is a decoded log entry. Kind determines which fields are set.
type Command struct {
	Kind      Kind
	ClusterID []byte // KindInit: 16 bytes

	Address string // KindAdmit and KindLocation: the member's address

	Incarnation []byte // KindAdmit: 16 bytes

	Location Location // KindLocation

	// KindLevel: the level's number, and the first version of Skiff that supports it.
	Level uint64
	Since string

	// KindAccess and KindSessionAccess: see access.EncodeChanges.
	Access []byte

	// KindPrevious: prefixes of internal keys, see package keyspace.
	Prefixes [][]byte

	// Proof is the session's secret for KindRegister. For KindWrite, KindResolve and KindEnd, it
	// proves that the sender may use the session.
	Proof Proof

	// Session is set for KindWrite, KindResolve and KindEnd. Seq is set for KindWrite and
	// KindResolve. It is the sequence number of the first write; further writes are numbered
	// consecutively.
	Session, Seq uint64

	// KindWrite: Low is the session's low-water mark. The sender will never again send or resolve a
	// write with a sequence number below Low, unless the number is in one of the spans in Kept. So
	// all other outcomes below Low are dropped.
	Low    uint64
	Kept   []Span // ascending, without overlap, below Low; at most MaxKept
	Writes []Write

	// Order may be set for KindWrite and KindSessionAccess. The latter also has the fields of a
	// KindWrite, except for Writes.
	Order *Order
}

// Location is where a member runs, and whether it is a standby.
type Location struct {
	Region, Zone string // empty if not known
	// Standby means that the placement policy may promote the member to a voter. Read replicas are
	// never promoted.
	Standby bool
}

// Write is a batch of operations that is applied atomically, if all its conditions hold when its
// log entry is applied.
type Write struct {
	Conditions []Condition
	Ops        []Op
}

// Op puts or deletes one key. Operations and conditions use internal keys, see package keyspace.
// Decoding rejects system keys.
type Op struct {
	Kind       OpKind
	Compressed bool   // Value is a snappy block. Only in log entries; see [Compress] and [Op.PlainValue]
	Key, Value []byte // no Value with OpDelete
}

// OpKind is the type of an operation.
type OpKind uint8

// The kinds of operations. The encoding distinguishes OpDelete from OpPut by a nil value. Only the
// numbers of OpAppend and opCompressed are part of the format.
const (
	OpPut    OpKind = 0
	OpDelete OpKind = 1
	// OpAppend puts the value under a new key: Key followed by [AppendSuffix].
	OpAppend OpKind = 2
	// opCompressed precedes the compressed value of a put or an append. It is decoded as that
	// operation.
	opCompressed OpKind = 3
)

// sortable is a base32 encoding that preserves byte order.
var sortable = base32.NewEncoding("0123456789abcdefghijklmnopqrstuv").WithPadding(base32.NoPadding)

// SuffixLen is the length of an AppendSuffix.
const SuffixLen = 20

// AppendSuffix returns the key suffix for an OpAppend in the write with sequence number seq,
// applied at a log index. Later entries yield greater suffixes. Within one entry, seq makes the
// suffixes differ between writes, since all its writes belong to one session.
func AppendSuffix(index, seq uint64) string {
	b := binary.BigEndian.AppendUint64(nil, index)
	b = binary.BigEndian.AppendUint32(b, uint32(seq))
	return sortable.EncodeToString(b)
}

// VersionOf returns the version of a key that an OpAppend has written: the log index in its
// [AppendSuffix]. It returns 0 if the suffix does not decode.
func VersionOf(appended []byte) uint64 {
	b, err := sortable.DecodeString(string(appended[max(0, len(appended)-SuffixLen):]))
	if err != nil || len(b) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}

// AppendedAt returns the log index in a key's [AppendSuffix], or 0 if the key does not appear to
// end with such a suffix. Unlike [VersionOf], it accepts arbitrary keys. False positives are very
// unlikely: it rejects hexadecimal suffixes, such as padded numbers, and other text would almost
// always decode to an index that no log reaches. A log starts at 1, or, if the cluster was recovered
// or restored, at a time in microseconds since 1970.
func AppendedAt(key []byte) (index uint64) {
	suffix := string(key[max(0, len(key)-SuffixLen):])
	b, err := sortable.DecodeString(suffix)
	wellFormed := err == nil && len(suffix) == SuffixLen && sortable.EncodeToString(b) == suffix
	onlyHex := strings.Trim(suffix, "0123456789abcdef") == ""
	if !wellFormed || onlyHex {
		return 0
	}

	index = binary.BigEndian.Uint64(b)
	countedFromOne := index < 1<<40
	countedFromTime := 1<<49 < index && index < 1<<52 // the years 1987 to 2112
	if countedFromOne || countedFromTime {
		return index
	}
	return 0
}

// WrittenKey returns the key that an operation writes, including the suffix of an append. index is
// the log index, and seq the write's sequence number.
func (op Op) WrittenKey(index, seq uint64) []byte {
	if op.Kind == OpAppend {
		return append(op.Key[:len(op.Key):len(op.Key)], AppendSuffix(index, seq)...)
	}
	return op.Key
}

// ConditionKind is the type of a condition.
type ConditionKind uint8

// The kinds of conditions. The numbers are part of the format.
const (
	// CondVersion holds if Key was last written at log index Version; 0 means
	// that it does not exist.
	CondVersion ConditionKind = 1
	// CondRange holds if no key in [Key, Limit) was written or deleted after log index Version. It
	// fails if Version is too old to decide, see Rejection.TooOld.
	CondRange ConditionKind = 2
	// CondPresent holds if Key exists.
	CondPresent ConditionKind = 3
	// CondValue holds if Key exists and has the value Value.
	CondValue ConditionKind = 4
	// CondLease holds if the header of Key's value names the lease whose ID is Version.
	CondLease ConditionKind = 5
)

// Condition is a precondition that must hold for a write to be applied.
type Condition struct {
	Kind    ConditionKind
	Key     []byte
	Version uint64 // CondVersion, CondRange and CondLease
	Value   []byte // CondValue
	Limit   []byte // CondRange: the exclusive upper bound
}

// EncodeInit encodes the command that sets the cluster's id.
func EncodeInit(clusterID []byte) []byte {
	return encode(KindInit, func(e *msgpack.Encoder) error { return e.EncodeBytes(clusterID) })
}

// EncodeRegister encodes the command that opens a session. Later commands need secret to use it.
func EncodeRegister(secret Proof) []byte {
	return encode(KindRegister, func(e *msgpack.Encoder) error { return e.EncodeBytes(secret[:]) })
}

// EncodeAdmit encodes the command that makes a process the member at an address. incarnation is the
// random id of that process's data directory.
func EncodeAdmit(address string, incarnation []byte) []byte {
	return encode(KindAdmit, func(e *msgpack.Encoder) error {
		must(e.EncodeBytes([]byte(address)))
		return e.EncodeBytes(incarnation)
	})
}

// EncodeLocation encodes the command that sets the location of a member.
func EncodeLocation(address string, l Location) []byte {
	return encode(KindLocation, func(e *msgpack.Encoder) error {
		must(e.EncodeBytes([]byte(address)))
		must(e.EncodeBytes([]byte(l.Region)))
		must(e.EncodeBytes([]byte(l.Zone)))

		standby := uint64(0)
		if l.Standby {
			standby = 1
		}
		return e.EncodeUint(standby)
	})
}

// EncodeLevel encodes the command that raises the feature level. Its format, including [Version],
// must never change: a Skiff version that does not support the level must still decode the command,
// to report which version is needed.
func EncodeLevel(l Level) []byte {
	return encode(KindLevel, func(e *msgpack.Encoder) error {
		must(e.EncodeUint(l.Number))
		return e.EncodeBytes([]byte(l.Since))
	})
}

// EncodeAccess encodes the command that changes roles and permissions, see access.EncodeChanges.
func EncodeAccess(changes []byte) []byte {
	return encode(KindAccess, func(e *msgpack.Encoder) error { return e.EncodeBytes(changes) })
}

// EncodeSessionAccess is [EncodeAccess] under a session. The other arguments are as for
// [EncodeWrites].
func EncodeSessionAccess(session uint64, proof Proof, seq, low uint64, kept []Span, changes []byte) []byte {
	return encode(KindSessionAccess, func(e *msgpack.Encoder) error {
		must(e.EncodeUint(session))
		must(e.EncodeBytes(proof[:]))
		must(e.EncodeUint(seq))
		must(e.EncodeUint(low))
		encodeSpans(e, kept)
		return encodeBytes(e, changes)
	})
}

// EncodePrevious encodes the command that sets the prefixes for which previous values are retained.
func EncodePrevious(prefixes [][]byte) []byte {
	return encode(KindPrevious, func(e *msgpack.Encoder) error {
		must(e.EncodeArrayLen(len(prefixes)))
		for _, p := range prefixes {
			must(encodeBytes(e, p))
		}
		return nil
	})
}

// IsInit reports whether an entry was made by EncodeInit, without decoding it.
func IsInit(entry []byte) bool {
	return len(entry) > 1 && entry[0] == Version && entry[1] == byte(KindInit)
}

// IsLocation reports whether an entry was made by EncodeLocation, without decoding it.
func IsLocation(entry []byte) bool {
	return len(entry) > 1 && entry[0] == Version && entry[1] == byte(KindLocation)
}

// IsPrevious reports whether a log entry sets the prefixes whose previous values are retained.
func IsPrevious(entry []byte) bool {
	return len(entry) > 1 && entry[0] == Version && entry[1] == byte(KindPrevious)
}

// IsAdmit reports whether an entry was made by EncodeAdmit, without decoding it.
func IsAdmit(entry []byte) bool {
	return len(entry) > 1 && entry[0] == Version && entry[1] == byte(KindAdmit)
}

// EncodeWrites assembles a write command from writes encoded by EncodeWrite. proof authorizes the
// use of the session, and seq is the sequence number of the first write. The state machine may drop
// the outcomes of sequence numbers below low, except for those in kept.
func EncodeWrites(session uint64, proof Proof, seq, low uint64, kept []Span, writes [][]byte) []byte {
	const maxHeaderSize, maxSpanSize = 64, 18 // encoded bytes
	size := maxHeaderSize + maxSpanSize*len(kept)
	for _, w := range writes {
		size += len(w)
	}

	var buf bytes.Buffer
	buf.Grow(size)
	buf.WriteByte(Version)
	e := encoderTo(&buf)
	defer msgpack.PutEncoder(e)

	must(e.EncodeUint(uint64(KindWrite)))
	must(e.EncodeUint(session))
	must(e.EncodeBytesLen(len(proof)))
	buf.Write(proof[:]) // EncodeBytes would allocate
	must(e.EncodeUint(seq))
	must(e.EncodeUint(low))
	encodeSpans(e, kept)

	must(e.EncodeArrayLen(len(writes)))
	for _, w := range writes {
		buf.Write(w)
	}
	return buf.Bytes()
}

// EncodeResolve encodes the command that returns the outcome of a write.
func EncodeResolve(session uint64, proof Proof, seq uint64) []byte {
	return encode(KindResolve, func(e *msgpack.Encoder) error {
		must(e.EncodeUint(session))
		must(e.EncodeBytes(proof[:]))
		return e.EncodeUint(seq)
	})
}

// EncodeEnd encodes the command that closes a session.
func EncodeEnd(session uint64, proof Proof) []byte {
	return encode(KindEnd, func(e *msgpack.Encoder) error {
		must(e.EncodeUint(session))
		return e.EncodeBytes(proof[:])
	})
}

// EncodeWrite encodes one write for EncodeWrites.
func EncodeWrite(w Write) []byte {
	const writeOverhead, opOverhead, conditionOverhead = 16, 12, 16 // estimates of msgpack's headers, in bytes
	size := writeOverhead
	for _, c := range w.Conditions {
		size += len(c.Key) + len(c.Value) + len(c.Limit) + conditionOverhead
	}
	for _, op := range w.Ops {
		size += len(op.Key) + len(op.Value) + opOverhead
	}

	var buf bytes.Buffer
	buf.Grow(size)
	e := encoderTo(&buf)
	defer msgpack.PutEncoder(e)

	must(e.EncodeArrayLen(len(w.Conditions)))
	for _, c := range w.Conditions {
		encodeCondition(e, c)
	}

	must(e.EncodeArrayLen(len(w.Ops)))
	for _, op := range w.Ops {
		encodeOp(e, op)
	}
	return buf.Bytes()
}

// encodeOp encodes the key, followed by the value for a put, by nil for a deletion, or by OpAppend
// and the value for an append. opCompressed precedes a compressed value.
func encodeOp(e *msgpack.Encoder, op Op) {
	must(encodeBytes(e, op.Key))
	switch op.Kind {
	case OpDelete:
		must(e.EncodeNil())
		return
	case OpAppend:
		must(e.EncodeUint(uint64(OpAppend)))
	}
	if op.Compressed {
		must(e.EncodeUint(uint64(opCompressed)))
	}
	must(encodeBytes(e, op.Value))
}

func encodeCondition(e *msgpack.Encoder, c Condition) {
	must(e.EncodeUint(uint64(c.Kind)))
	must(encodeBytes(e, c.Key))
	switch c.Kind {
	case CondVersion, CondLease:
		must(e.EncodeUint(c.Version))
	case CondRange:
		must(encodeBytes(e, c.Limit))
		must(e.EncodeUint(c.Version))
	case CondPresent:
	case CondValue:
		must(encodeBytes(e, c.Value))
	}
}

// encodeBytes encodes a nil slice as an empty slice, because msgpack's nil marks a deletion.
func encodeBytes(e *msgpack.Encoder, b []byte) error {
	if b == nil {
		b = []byte{}
	}
	return e.EncodeBytes(b)
}

// encode returns a log entry: the version byte, the kind, and whatever body encodes.
func encode(k Kind, body func(*msgpack.Encoder) error) []byte {
	var buf bytes.Buffer
	buf.WriteByte(Version)
	e := encoderTo(&buf)
	defer msgpack.PutEncoder(e)

	must(e.EncodeUint(uint64(k)))
	must(body(e))
	return buf.Bytes()
}

// encoderTo returns an encoder from msgpack's pool.
func encoderTo(buf *bytes.Buffer) *msgpack.Encoder {
	e := msgpack.GetEncoder()
	e.Reset(buf)
	return e
}

// must panics on an error. That cannot happen, because writes to a bytes.Buffer never fail.
func must(err error) {
	if err != nil {
		panic(fmt.Sprintf("command: encoding into memory: %v", err))
	}
}
