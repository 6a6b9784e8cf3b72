package keyspace

// Names of extensions that more than one package needs.
const (
	LockExtension      = UserExtension + "lock" // package lock
	OnceExtension      = UserExtension + "once" // "skiff lock --once"
	PlacementExtension = "skiff/placement"
)

// ControlRecords lists the prefixes of small records that may still be written when the disks are
// full. That keeps leases and locks working, and lets operators stop whatever is filling the disks.
// The first matching prefix applies. A link's per-key records and conflicts grow with the data, and
// must never be listed here.
var ControlRecords = []Space{
	Leases + leaseRecord, Leases + leaseUsed, Leases + leaseAttached, Leases,
	Extension(LockExtension), Extension(OnceExtension), Extension(PlacementExtension),
	Owners, Extension("mirror"), Extension("mirrors"),
	Extension("link") + "partner/", Extension("link") + "status/",
}
