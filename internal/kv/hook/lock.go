package hook

import (
	"context"
	"time"

	"github.com/skiffdb/skiff/internal/kv/lease"
)

// Locks has the functions of package skiff that the packages lock and permanent need.
type Locks[DB, Lease, Condition any] struct {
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
