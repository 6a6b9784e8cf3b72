package access

import (
	"bytes"
	"fmt"
	"regexp"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// DeniedError means that a caller lacks a permission.
type DeniedError struct {
	Caller Caller
	Need   Need
	// Role is the caller's role that lacks the permission. It is empty if no grant can help, as for
	// a revoked token.
	Role string
}

func (e *DeniedError) Error() string {
	if e.Role == "" {
		return fmt.Sprintf("%v may not %v", e.Caller, e.Need)
	}

	role := "ROLE"
	if plainName.MatchString(e.Role) {
		role = e.Role
	}
	// The quotes keep a following period out of the command.
	return fmt.Sprintf("role %q may not %v; allow it with 'skiff access grant %s %s'",
		e.Role, e.Need, role, e.Need.grantFlags())
}

// plainName matches the names that may appear in a suggested command. Any client chooses the name of
// a key or a lock. Quoting it would not be enough, because a log escapes quotes and backslashes again.
var plainName = regexp.MustCompile(`^[\w/][\w./:@+-]{0,99}$`)

// grantFlags returns the flags of "skiff access grant" for the smallest permission that covers n.
// It follows [Role.allows].
func (n Need) grantFlags() string {
	if n.Right == 0 && !n.precedesWrite { // Any: each permission serves, and reading is the least
		return prefixFlag(Read, nil)
	}
	if new(Role).allows(n) { // any role suffices for this step of a write, as for the use of a lease
		return prefixFlag(Write, nil)
	}
	if lock := n.lockName(); lock != nil {
		return prefixFlag(Write, lock)
	}
	if key, ok := keyspace.Attached(n.Keys.Start); ok && !keyspace.Leases.Has(key) {
		return Key(n.Right, key).grantFlags()
	}
	if keys, ok := keyspace.AsUsers(n.Keys); ok {
		n.Keys = keys
	}
	if record, rows, ok := n.indexedRows(); ok {
		n.Keys = rows
		if n.Right == Write && record.Kind != indexing.KindDeclaration {
			return Range(Read, rows).grantFlags() + " " + n.grantFlags()
		}
	}
	if n.Right == Administer || !keyspace.Users.Has(n.Keys.Start) {
		return "--administer"
	}

	start := keyspace.Users.Key(n.Keys.Start)
	isPrefix := bytes.Equal(n.Keys.Limit, util.BytesPrefix(n.Keys.Start).Limit)
	switch {
	case isPrefix && len(start) == 0:
		return fmt.Sprintf("--%v-all", n.Right)
	case isPrefix, n.isKey():
		return prefixFlag(n.Right, start)
	}
	return prefixFlag(n.Right, nil)
}

// prefixFlag returns the flag that grants r for a prefix. A placeholder replaces a prefix that is not
// safe to paste.
func prefixFlag(r Right, prefix []byte) string {
	if !plainName.Match(prefix) {
		return fmt.Sprintf("--%v PREFIX", r)
	}
	return fmt.Sprintf("--%v %q", r, prefix)
}
