package keyspace

import (
	"bytes"
	"encoding/binary"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// Leases has what the cluster stores about leases, see package lease: a record for each of them, and a key for each key that
// lives as long as a lease.
var Leases = Extension("skiff/leases")

const (
	leaseRecord   = "a" // followed by an id
	leaseUsed     = "u" // followed by an id
	leaseAttached = "n" // followed by an id and a name
	leaseIDLen    = 8
)

// Lease returns the name of the record of a lease. It exists as long as the lease.
func Lease(id uint64) []byte {
	return binary.BigEndian.AppendUint64(Leases.Name([]byte(leaseRecord)), id)
}

// LeaseUsed returns the name of a key that each write under a lease writes, too. So its version says whether there are new
// attachments.
func LeaseUsed(id uint64) []byte {
	return binary.BigEndian.AppendUint64(Leases.Name([]byte(leaseUsed)), id)
}

// LeaseUsedOf returns that name for the name of a lease's record.
func LeaseUsedOf(record []byte) []byte {
	return append(Leases.Name([]byte(leaseUsed)), record[len(Leases)+len(leaseRecord):]...)
}

// IsLease reports whether a name is that of a lease's record, and IsLeaseUsed whether it is one of LeaseUsed.
func IsLease(name []byte) bool { return isOfLease(name, leaseRecord) }

// IsLeaseUsed is described at [IsLease].
func IsLeaseUsed(name []byte) bool { return isOfLease(name, leaseUsed) }

func isOfLease(name []byte, kind Space) bool {
	return len(name) == len(Leases)+len(kind)+leaseIDLen && (Leases + kind).Has(name)
}

// AllLeases returns the names of the records of all leases after an id.
func AllLeases(after uint64) *util.Range {
	return &util.Range{Start: append(Lease(after), 0), Limit: util.BytesPrefix(Leases.Name([]byte(leaseRecord))).Limit}
}

// Attachment returns the name of the key which says that the key called name lives as long as a lease.
func Attachment(id uint64, name []byte) []byte {
	return append(binary.BigEndian.AppendUint64(Leases.Name([]byte(leaseAttached)), id), name...)
}

// Attachments returns the names of all attachments of a lease.
func Attachments(id uint64) *util.Range { return util.BytesPrefix(Attachment(id, nil)) }

// Attached returns which name an attachment is about.
func Attached(attachment []byte) (name []byte, ok bool) {
	rest, ok := bytes.CutPrefix(attachment, []byte(Leases+leaseAttached))
	if !ok || len(rest) < leaseIDLen {
		return nil, false
	}
	return rest[leaseIDLen:], true
}
