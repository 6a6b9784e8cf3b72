package hook

import (
	"context"
	"time"
)

// TTLs has the functions of package skiff for keys that expire.
type TTLs[DB, Change any] struct {
	// Get is DB.GetVersioned, and also returns the key's expiry, as a versioned scan would.
	Get func(db DB, ctx context.Context, key []byte) (Change, error)
	// Permanent returns db.WithoutTTL() if db has made no choice about TTLs, and otherwise db.
	Permanent func(db DB) DB
	// Until returns a handle whose keys expire once both the caller's and the cluster's clock have
	// reached deadline.
	Until func(db DB, deadline time.Time) DB
	// ReleaseLeases deletes the shared leases of db's node or client that never had a key. A
	// short-lived process calls it after a rejected write, so that such leases do not pile up.
	ReleaseLeases func(db DB, ctx context.Context)
}
