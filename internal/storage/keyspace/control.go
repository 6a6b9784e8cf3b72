package keyspace

// Names of extensions that more than one package needs.
const (
	LockExtension      = UserExtension + "lock" // package lock
	OnceExtension      = UserExtension + "once" // "skiff lock --once"
	PlacementExtension = "skiff/placement"
)

// ControlRecords are the prefixes of the small records that can be written while the disks are
// full, so that leases and locks keep working, and operators can stop whatever fills the disks. The
// first prefix that matches counts. A link's per-key records and conflicts grow with the data, and
// must never be listed here.
var ControlRecords = []Space{
	Leases + leaseRecord, Leases + leaseUsed, Leases + leaseAttached, Leases,
	Extension(LockExtension), Extension(OnceExtension), Extension(PlacementExtension),
	Owners, Extension("mirror"), Extension("mirrors"),
	Extension("link") + "partner/", Extension("link") + "status/",
}
