package keyspace

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// Leases is the key space of package lease. It contains a record for each lease, and an attachment
// for each key that is deleted when its lease expires or is revoked.
var Leases = Extension(LeaseExtension)

// LeaseExtension is the name of the extension whose key space is [Leases].
const LeaseExtension = "skiff/leases"

const (
	leaseRecord   = "a" // a lease's record; followed by the lease's id
	leaseUsed     = "u" // its usage marker; followed by the id
	leaseAttached = "n" // an attachment; followed by the id and an internal key
	leaseIDLen    = 8
)

// Lease returns the internal key of a lease's record. The record exists as long as the lease does.
func Lease(id uint64) []byte {
	return binary.BigEndian.AppendUint64(Leases.Name([]byte(leaseRecord)), id)
}

// LeaseUsed returns the internal key of a lease's usage marker. Every write under the lease also
// writes the marker, so its version shows whether there are new attachments.
func LeaseUsed(id uint64) []byte {
	return binary.BigEndian.AppendUint64(Leases.Name([]byte(leaseUsed)), id)
}

// LeaseUsedOf returns the [LeaseUsed] key of a lease, given its [Lease] key.
func LeaseUsedOf(record []byte) []byte {
	return append(Leases.Name([]byte(leaseUsed)), record[len(Leases)+len(leaseRecord):]...)
}

// IsLease reports whether an internal key is a [Lease] key.
func IsLease(internalKey []byte) bool { return isLeaseKey(internalKey, leaseRecord) }

// IsLeaseUsed reports whether an internal key is a [LeaseUsed] key.
func IsLeaseUsed(internalKey []byte) bool { return isLeaseKey(internalKey, leaseUsed) }

// isLeaseKey reports whether an internal key consists of the Leases prefix, kind and a lease's id.
func isLeaseKey(internalKey []byte, kind Space) bool {
	return len(internalKey) == len(Leases)+len(kind)+leaseIDLen && (Leases + kind).Has(internalKey)
}

// AllLeases returns the range of the records of all leases whose id is greater than after.
func AllLeases(after uint64) *util.Range {
	return &util.Range{Start: append(Lease(after), 0), Limit: util.BytesPrefix(Leases.Name([]byte(leaseRecord))).Limit}
}

// Attachment returns the internal key of the record that attaches a key to a lease. An attached key
// is deleted when the lease expires or is revoked.
func Attachment(id uint64, internalKey []byte) []byte {
	return append(binary.BigEndian.AppendUint64(Leases.Name([]byte(leaseAttached)), id), internalKey...)
}

// Attachments returns the range of all attachments of a lease.
func Attachments(id uint64) *util.Range { return util.BytesPrefix(Attachment(id, nil)) }

// Attached returns the internal key that an attachment refers to. ok is false if the argument is
// not an attachment.
func Attached(attachment []byte) (internalKey []byte, ok bool) {
	if !Leases.Has(attachment) { // each key of each write comes here, so this must not allocate
		return nil, false
	}
	rest, ok := bytes.CutPrefix(Leases.Key(attachment), []byte(leaseAttached))
	if !ok || len(rest) < leaseIDLen {
		return nil, false
	}
	return rest[leaseIDLen:], true
}

// AttachedTo returns the id of the lease in an attachment.
func AttachedTo(attachment []byte) uint64 {
	return binary.BigEndian.Uint64(attachment[len(Leases)+len(leaseAttached):])
}

// AllAttachments returns the range of the attachments of all leases.
func AllAttachments() *util.Range {
	return &util.Range{Start: Attachment(1, nil), Limit: util.BytesPrefix(Leases.Name([]byte(leaseAttached))).Limit}
}

// LeaseKeeper is the internal key of the keeper record, which holds the address of the leader that
// manages the leases. The record's version is the fencing token for all lease writes. It exists from
// the cluster's first lease on.
var LeaseKeeper = slices.Clip(Leases.Name([]byte("keeper")))

// Unlabeled exists while keys from before command.LevelExpiry may not name their lease in their
// header. It is the usage marker of lease 0, which is never granted, so that every role may read it.
var Unlabeled = slices.Clip(LeaseUsed(0))
