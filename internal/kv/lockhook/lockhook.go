// Package lockhook gives the packages lock and permanent the functions of package skiff that they
// need and that are not public API.
package lockhook

import (
	"context"
	"time"

	"github.com/skiffdb/skiff/internal/kv/lease"
)

// Hooks holds those functions. DB is *skiff.DB, Lease is *skiff.Lease, and Condition is
// skiff.Condition, which this package cannot import.
type Hooks[DB, Lease, Condition any] struct {
	// AppendLeased is DB.AppendLeased, which can also return the new key's position in its queue.
	AppendLeased func(
		db DB, ctx context.Context, ttl time.Duration, prefix, value []byte, wantsPosition bool,
	) (l Lease, key []byte, position lease.Position, err error)
	// InKeySpace binds a condition to the key space of db. Unlike DB.Also, it takes nothing else from
	// db.
	InKeySpace func(db DB, c Condition) Condition
	// IsEmbedded reports whether db belongs to a node in this process, and not to a client.
	IsEmbedded func(db DB) bool
}

var registered any

// Register sets the hooks. Package skiff calls it during its initialization.
func Register[DB, Lease, Condition any](hooks Hooks[DB, Lease, Condition]) { registered = hooks }

// Get returns the registered hooks.
func Get[DB, Lease, Condition any]() Hooks[DB, Lease, Condition] {
	return registered.(Hooks[DB, Lease, Condition])
}
