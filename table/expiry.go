package table

import (
	"time"

	"github.com/skiffdb/skiff"
)

// maxTTL is the longest TTL that [skiff.DB.WithTTL] accepts.
const maxTTL = 100 * 365 * 24 * time.Hour

// WithExpiry returns a copy of the table whose rows carry their own deadline. Each write gives the
// row the TTL that remains until expires(value), so [Table.Update] keeps or moves the row's expiry.
//
// A deadline replaces the TTL or the lease of the table's handle, so the row can outlive that lease.
// The zero time keeps them, and so does a deadline more than 100 years away. After a deadline that
// has passed, the row is deleted in about a second.
//
// The deadline is compared with the writer's clock. Deletion can be late, see [skiff.DB.WithTTL], so
// a reader should check the deadline too, as [Table.WithStrictExpiry] does. expires may be called
// concurrently; nil turns it off.
func (t *Table[K, V]) WithExpiry(expires func(V) time.Time) *Table[K, V] {
	table := *t
	table.expires = &expires
	table.hidesExpired = false
	return &table
}

// deadlineOf returns when a row with this value expires, or the zero time.
func (t *Table[K, V]) deadlineOf(value V) time.Time {
	if t.expires == nil || *t.expires == nil {
		return time.Time{}
	}
	return (*t.expires)(value)
}

// until returns the handle that writes a row with a deadline. It returns db itself if the row has
// none.
func until(db *skiff.DB, deadline time.Time) *skiff.DB {
	if deadline.IsZero() {
		return db
	}
	ttl := time.Until(deadline)
	if ttl > maxTTL {
		return db
	}
	return db.WithTTL(max(ttl, time.Second))
}

// putRow writes an encoded row in a transaction. db is the table's handle, whose options tx has.
func putRow(tx *skiff.Tx, db *skiff.DB, key, value []byte, deadline time.Time) (err error) {
	if expiring := until(db, deadline); expiring != db {
		if tx, err = tx.WithDB(expiring); err != nil {
			return err
		}
	}
	return tx.Put(key, value)
}
