package command

import "github.com/skiffdb/skiff/internal/storage/keyspace"

// TTLInstruction is what an operation says about the TTL of a key, from [LevelExpiry] on.
//
// An instruction is encoded as an operation on an attachment (keyspace.Attachment), which consists
// of a lease's ID and the key. No lease has the ID 0 or [SuspendedLease], so operations on their
// attachments are not stored. The numbers of the constants are not part of the format.
type TTLInstruction uint8

// The instructions. A write is the keeper's if [Write.IsKeepers] says so.
const (
	// TTLNone is an operation on any key but an attachment. It is applied as it is.
	TTLNone TTLInstruction = iota

	// TTLAttach is a put or an append with the ID of a lease, unless it is [TTLLabel]; see
	// [Attach]. The key that the write puts gets that lease, and the expiry in the value. The
	// attachment is stored.
	TTLAttach

	// TTLDetach is a deletion with the ID of a lease. It deletes the attachment. If the write puts
	// the key, that is permanent.
	TTLDetach

	// TTLKeep is a put or an append with the ID 0, except in the keeper's write; see [KeepExpiry].
	// The key that the write puts keeps its lease and its expiry.
	TTLKeep

	// TTLDrop is a deletion with the ID 0, except in the keeper's write; see [DropExpiry]. The key
	// that the write puts is permanent, and exempt from [ExpiryCheck].
	TTLDrop

	// TTLSuspend is a put or an append with the ID [SuspendedLease]. The key that the write puts reports
	// the expiry in the value, but nothing deletes it.
	TTLSuspend

	// TTLRelease is a deletion with the ID [SuspendedLease]; see [Release]. It ends the effect of
	// [TTLSuspend], and changes only the header of the key's value.
	TTLRelease

	// TTLLabel is a put with the ID of a lease, in the keeper's write. If the key was attached
	// below LevelExpiry, the header of its value gets the lease and the expiry of the stored
	// attachment.
	TTLLabel

	// TTLUnlabel is any operation with the ID 0, in the keeper's write. It removes the lease and
	// the expiry from the header of the key's value.
	TTLUnlabel
)

// Classify returns the instruction that op, an operation of w, encodes, and the internal key that
// it is about. For [TTLNone], the key is nil. The caller checks the feature level.
//
// Stored logs are replayed, so the result for an operation must never change, even if no writer
// sends it. Each operation of each write comes here, so Classify neither allocates nor copies its
// arguments.
func (w *Write) Classify(op *Op) (_ TTLInstruction, key []byte) {
	if !keyspace.Leases.Has(op.Key) { // inlined, so an ordinary operation costs no second call
		return TTLNone, nil
	}
	key, isAttachment := keyspace.Attached(op.Key)
	if !isAttachment {
		return TTLNone, nil
	}

	deletes := op.Kind == OpDelete
	switch id := keyspace.AttachedTo(op.Key); {
	case id == 0 && w.IsKeepers():
		return TTLUnlabel, key
	case id == 0 && deletes:
		return TTLDrop, key
	case id == 0:
		return TTLKeep, key
	case id == SuspendedLease && deletes:
		return TTLRelease, key
	case id == SuspendedLease:
		return TTLSuspend, key
	case deletes:
		return TTLDetach, key
	case op.Kind == OpPut && w.IsKeepers():
		return TTLLabel, key
	default:
		return TTLAttach, key
	}
}
