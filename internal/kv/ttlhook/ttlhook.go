// Package ttlhook gives the add-ons and the command access to the few parts of package skiff that
// they need for TTLs, and that are not public API.
package ttlhook

import "context"

// Hooks are functions of package skiff. DB and Change are its types, which this package cannot
// import.
type Hooks[DB, Change any] struct {
	// Get is DB.GetVersioned, and also returns the key's expiry, as a versioned scan would.
	Get func(db DB, ctx context.Context, key []byte) (Change, error)
	// Permanent returns db.WithoutTTL() if db has made no choice about TTLs, and otherwise db.
	Permanent func(db DB) DB
	// ReleaseLeases deletes the shared leases of db's node or client that never had a key. A
	// short-lived process calls it after a rejected write, so that such leases do not pile up.
	ReleaseLeases func(db DB, ctx context.Context)
}

var registered any

// Register sets the hooks. Package skiff calls it during its initialization.
func Register[DB, Change any](h Hooks[DB, Change]) { registered = h }

// Get returns the registered hooks.
func Get[DB, Change any]() Hooks[DB, Change] { return registered.(Hooks[DB, Change]) }
