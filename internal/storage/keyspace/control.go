package keyspace

// Names of extensions that more than one package needs. An extension is a feature that keeps its
// records in a key space of its own, see [Extension].
const (
	LockExtension      = UserExtension + "lock" // package lock
	OnceExtension      = UserExtension + "once" // "skiff lock --once"
	PlacementExtension = "skiff/placement"
	IndexExtension     = "skiff/index" // the secondary indexes of package table
)

// ControlRecords lists the prefixes of small records that may still be written when the disks are
// full. That keeps leases and locks working, and lets operators stop whatever is filling the disks.
// Each prefix has its own budget (see package diskspace), and a key is charged to the first prefix
// that matches. The per-key records and conflicts of package link (active-active replication) grow
// with the data, and must never be listed here.
var ControlRecords = []Space{
	Leases + leaseRecord, Leases + leaseUsed, Leases + leaseAttached, Leases,
	Extension(LockExtension), Extension(OnceExtension), Extension(PlacementExtension),
	Owners, Extension("mirror"), Extension("mirrors"), // the records of package mirror
	Extension("link") + "partner/", Extension("link") + "status/", // package link's partners and their status
	Extension(IndexExtension) + "d", // the definitions of indexes, so that one can be dropped
}
