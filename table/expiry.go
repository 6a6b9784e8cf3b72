package table

import (
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

var ttlHooks = hook.Get[hook.TTLs[*skiff.DB, skiff.Change]]()

// maxTTL is the longest TTL that [skiff.DB.WithTTL] accepts.
const maxTTL = 100 * 365 * 24 * time.Hour

// WithExpiry returns a copy of the table whose rows carry their own deadline, such as sessions,
// one-time codes and rate limits. Each write gives the row the TTL that remains until
// expires(value), so [Table.Update] keeps or moves the row's expiry. expires may be called
// concurrently; nil turns it off.
//
// After its deadline a row is absent, even if the cluster has not deleted it yet. Gets, scans and
// counts leave it out, Update and [Table.DeleteExisting] do not find it, and [Table.Insert]
// replaces it. The same holds in transactions. Until the cluster deletes the row, [Table.Watch]
// reports it, [Table.DeleteRange] counts it, and readers without this option see it.
//
// The caller's clock decides, at the time of the read. A machine whose clock is ahead sees rows
// expire early, so use package lock for mutual exclusion. The cluster deletes a row only once its
// own clock has reached the deadline too. A row that was read before its deadline can still be
// written after it, in that transaction or by its version.
//
// A deadline replaces the TTL or the lease of the table's handle, so the row can outlive that lease.
// The zero time keeps them, and so does a deadline more than 100 years away. On a plain handle, both
// make the row permanent, as [skiff.DB.WithoutTTL] does.
//
// Has, Count, DeleteExisting and a conflicting Insert read the values, so they are slower and need
// the read permission. A row that does not decode is never absent.
func (t *Table[K, V]) WithExpiry(expires func(V) time.Time) *Table[K, V] {
	table := *t
	table.expires = nil
	if expires != nil {
		table.expires = &expires
	}
	return &table
}

// never is the deadline of a row whose value has none. It differs from the zero time, which stands
// for a table without WithExpiry, and thus for no choice.
var never = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)

// deadlineOf returns when a row with this value expires. Without WithExpiry, that is the zero time.
func (t *Table[K, V]) deadlineOf(value V) time.Time {
	if t.expires == nil {
		return time.Time{}
	}

	// In the year 1, most zones have an offset with seconds, which RFC 3339 cannot express. So a
	// zero time that encoding/json has written in such a zone is off by less than a minute.
	deadline := (*t.expires)(value)
	if deadline.Sub(time.Time{}).Abs() < time.Minute {
		return never
	}
	return deadline
}

// needsTTL reports whether a row with this deadline gets a TTL of its own.
func needsTTL(deadline time.Time) bool { return !deadline.IsZero() && time.Until(deadline) <= maxTTL }

// until returns the handle that writes a row with a deadline. It returns db itself for the zero
// time.
func until(db *skiff.DB, deadline time.Time) *skiff.DB {
	if deadline.IsZero() {
		return db
	}
	if !needsTTL(deadline) {
		return ttlHooks.Permanent(db)
	}
	return ttlHooks.Until(db, deadline)
}

// putUntil puts a key with a deadline in a transaction. db is the table's handle, whose options tx has.
func putUntil(tx *skiff.Tx, db *skiff.DB, key, value []byte, deadline time.Time) (err error) {
	if expiring := until(db, deadline); expiring != db {
		if tx, err = tx.WithDB(expiring); err != nil {
			return err
		}
	}
	return tx.Put(key, value)
}
