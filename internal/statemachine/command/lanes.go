package command

import (
	"slices"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// This file provides the priority and the cost of a command, which the leader uses to schedule it.

// InBackground returns a copy of a command that is marked as a background (low-priority) command.
// The mark affects only the leader's scheduling. It consists of encoding the command's kind as a
// msgpack uint8 instead of a fixint, so all decoders read the same command, including those of
// versions that do not know the mark.
func InBackground(cmd []byte) []byte {
	return slices.Concat(cmd[:1], []byte{msgpcode.Uint8}, cmd[1:])
}

// IsInBackground reports whether a command was made by InBackground.
func IsInBackground(cmd []byte) bool { return len(cmd) > 1 && cmd[1] == msgpcode.Uint8 }

// IsRegister reports whether a command opens a session, without decoding it.
func IsRegister(cmd []byte) bool {
	return len(cmd) > 1 && cmd[0] == Version && cmd[1] == byte(KindRegister)
}

// Large is the [Cost] at which a write counts as large. A cheaper write takes hardly longer than a
// few single-key writes, whose time is mostly per-command overhead.
const Large = 64

const (
	// bytesPerCost is the number of bytes that take as long to process as one operation or
	// condition.
	bytesPerCost = 256
	// minOpSize is the minimum encoded size of an operation or a condition, in bytes.
	minOpSize = 4
)

// Cost estimates how long a write occupies the leader, and so delays other writes. The arguments
// are the write's number of conditions, number of operations, and encoded size.
func Cost(conditions, ops, bytes int) int { return conditions + ops + bytes/bytesPerCost }

// LargeCost returns the total cost of a command's writes if at least one of them is [Large], and
// otherwise 0.
func LargeCost(cmd []byte) (cost int) {
	tooShortToBeLarge := len(cmd) < Large*minOpSize
	if tooShortToBeLarge || cmd[0] != Version {
		return 0
	}

	d := newDecoder(cmd[1:])
	defer d.release() // not d.end, which would create an error for the unread input

	large := false
	for left := d.skipToWrites(); left > 0 && d.err == nil; left-- {
		isLast := left == 1
		writeCost := d.cost(isLast)
		large = large || writeCost >= Large
		cost += writeCost
	}

	if !large || d.err != nil {
		return 0
	}
	return cost
}

// skipToWrites skips the fields that precede a command's writes, and returns the number of writes.
func (d *decoder) skipToWrites() int {
	if kind, _ := d.kind(); kind != KindWrite {
		return 0
	}

	d.uint()               // session
	d.proof()              // the sender's right to use the session
	d.uint()               // sequence number
	d.spansBelow(d.uint()) // low-water mark and kept spans
	return d.arrayLen()
}

// skipConditions skips the conditions of a write, and returns their number.
func (d *decoder) skipConditions() int {
	conditions := d.arrayLen()
	for i := 0; i < conditions && d.err == nil; i++ {
		d.condition()
	}
	return conditions
}

// cost returns the [Cost] of the next write. The last write of a command takes all the remaining
// bytes, so its size is known without decoding its operations.
func (d *decoder) cost(last bool) int {
	remainingAtStart := d.remaining()
	conditions := d.skipConditions()

	ops := d.arrayLen()
	if last {
		return Cost(conditions, ops, remainingAtStart)
	}
	for i := 0; i < ops && d.err == nil; i++ {
		d.op()
	}
	return Cost(conditions, ops, remainingAtStart-d.remaining())
}
