package hook

import (
	"context"

	"github.com/syndtr/goleveldb/leveldb"
)

// SuspendedTTLs has the functions of package skiff for keys with a suspended TTL. Such a key reports
// an expiry, but nothing deletes it.
type SuspendedTTLs[DB, Change, Expiry, Condition any] struct {
	// Write is DB.WriteIf, and gives the keys in expiries suspended TTLs. The batch must put each of
	// them last, and ExpiryNone must not occur. All other keys become permanent.
	Write func(
		db DB, ctx context.Context, b *leveldb.Batch, expiries map[string]Expiry, conditions ...Condition,
	) (version uint64, err error)
	// Release lets keys with a suspended TTL expire, and leaves all other keys alone. A key gets the
	// deadline in its Change, or else the handle's lease, or becomes permanent. It keeps its value
	// and its version.
	Release func(db DB, ctx context.Context, keys []Change) error
	// IfSuspended returns the condition that Write has written a key, and that its TTL is still
	// suspended.
	IfSuspended func(key []byte) Condition
}
