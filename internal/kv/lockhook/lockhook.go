// Package lockhook gives package lock the one function of package skiff that it needs and that is
// not public API.
package lockhook

import (
	"context"
	"time"

	"github.com/skiffdb/skiff/internal/kv/lease"
)

// AppendLeased is DB.AppendLeased, which can also return the new key's position in its queue. DB is
// *skiff.DB and Lease is *skiff.Lease, which this package cannot import.
type AppendLeased[DB, Lease any] func(
	db DB, ctx context.Context, ttl time.Duration, prefix, value []byte, wantsPosition bool,
) (l Lease, key []byte, position lease.Position, err error)

var registered any

// Register sets the hook. Package skiff calls it during its initialization.
func Register[DB, Lease any](hook AppendLeased[DB, Lease]) { registered = hook }

// Get returns the registered hook.
func Get[DB, Lease any]() AppendLeased[DB, Lease] { return registered.(AppendLeased[DB, Lease]) }
