// Package access implements role-based access control (RBAC) for key prefixes. The table of roles
// is part of the replicated state. A decision depends only on the table and the operation.
package access

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Right is a kind of permission. The numbers are part of the stored format.
type Right uint8

const (
	Read  Right = 1 // read keys with a prefix
	Write Right = 2 // write and delete keys with a prefix
	// Administer is the admin permission. It allows changing the membership, the leader and the
	// permissions, inspecting and compacting a node's storage, and reading and writing the keys of
	// extensions.
	Administer Right = 3
	// Create permits adding keys with a prefix, but not changing or deleting them. Write includes
	// Create.
	Create Right = 4
)

func (r Right) String() string {
	switch r {
	case Read:
		return "read"
	case Write:
		return "write"
	case Administer:
		return "administer"
	case Create:
		return "create"
	}
	return fmt.Sprintf("right %d", uint8(r))
}

// Role is a named set of permissions.
type Role struct {
	Name        string
	Read, Write [][]byte // prefixes of user keys, sorted; an empty prefix means all keys
	// Create lists the prefixes under which the role may add keys, in the same form as Read and
	// Write. It is omitted if empty, so that the log of a lower feature level gives the same bytes.
	Create     [][]byte `msgpack:",omitempty"`
	Administer bool
	Tokens     []Token // access tokens that grant the role to clients without a certificate
}

// Token is the hash of an access token.
type Token [sha256.Size]byte

// HashToken returns the hash of an access token. A token is random, so the hash needs no salt.
// It ignores surrounding spaces, such as the newline of a token's file.
func HashToken(token string) Token { return sha256.Sum256([]byte(strings.TrimSpace(token))) }

// Table is a cluster's list of roles, sorted by name. It is immutable: [Table.Apply] returns a new
// table.
type Table struct {
	Roles []Role

	indexOnce sync.Once
	byToken   map[Token]*Role // see withToken
}

// withToken returns the first role that has an access token, or nil. The time of the lookup reveals
// nothing, because a map hashes its keys with a secret seed.
func (t *Table) withToken(hash Token) *Role {
	t.indexOnce.Do(func() {
		t.byToken = map[Token]*Role{}
		for i := range slices.Backward(t.Roles) {
			for _, token := range t.Roles[i].Tokens {
				t.byToken[token] = &t.Roles[i]
			}
		}
	})
	return t.byToken[hash]
}

// On reports whether a role is an admin. From then on, clients without TLS have no permissions, and
// members need TLS. It never becomes false again.
func (t *Table) On() bool {
	return slices.ContainsFunc(t.Roles, func(r Role) bool { return r.Administer })
}

// HasToken reports whether any role has the access token with this hash.
func (t *Table) HasToken(hash Token) bool { return t.withToken(hash) != nil }

// Caller identifies on whose behalf an operation runs, as authenticated by the node that serves the
// request. The empty Caller is a cluster member's own process, which may do everything. Any other
// Caller names one or more roles, and is allowed an operation only if all of them allow it.
type Caller string

// Separator separates the roles in a Caller. It cannot occur in a role's name.
const Separator = "\x00"

const (
	clientPrefix = "client:" // prefix of every nonempty Caller
	tokenPrefix  = "token:"  // prefix of a pseudo-role that stands for a token, followed by the token's hash
)

// NoRole stands for a name that cannot be a role, and never has a permission. The empty name cannot
// serve for that, because it stands for a client without TLS.
const NoRole = "\x01"

// RoleNamed returns name if it can be the name of a role, and otherwise NoRole. Names from
// certificates and from programs must pass it, or they could pose as a token or as several roles.
func RoleNamed(name string) string {
	if CheckName(name) != nil {
		return NoRole
	}
	return name
}

// Client returns the Caller for a client with a role. The empty role is a client without TLS.
func Client(role string) Caller { return Caller(clientPrefix + role) }

// ClientWithToken returns the Caller for a client with an access token. The token is resolved to a
// role at each check.
func ClientWithToken(hash Token) Caller { return Client(RoleOfToken(hash)) }

// RoleOfToken returns the pseudo-role that stands for an access token, for use with [Caller.As].
func RoleOfToken(hash Token) string { return tokenPrefix + hex.EncodeToString(hash[:]) }

// As returns a Caller that is allowed only the operations that both c and the role allow. A Caller
// is a list of roles; the empty Caller is the node itself, which may do everything.
func (c Caller) As(role string) Caller {
	role = cmp.Or(role, NoRole)
	next := c + Separator + Caller(role)
	if c == "" {
		next = Client(role)
	}
	if len(next) > command.MaxCaller { // too long for a log entry
		return Client(NoRole)
	}
	return next
}

// HasRoles reports whether roles restrict c, which is so unless it is a member or a plain client
// without TLS.
func (c Caller) HasRoles() bool { return c != "" && c != Client("") }

// roles returns the roles of a Caller that is not empty.
func (c Caller) roles() iter.Seq[string] {
	return strings.SplitSeq(strings.TrimPrefix(string(c), clientPrefix), Separator)
}

// String returns the Caller for messages.
func (c Caller) String() string {
	if c == "" {
		return "the cluster itself"
	}

	roles := slices.Collect(c.roles())
	for i, r := range roles {
		switch {
		case r == "":
			roles[i] = "a client without TLS"
		case r == NoRole:
			roles[i] = "a caller whose name cannot be a role"
		case strings.HasPrefix(r, tokenPrefix):
			roles[i] = "a client with an access token"
		default:
			roles[i] = fmt.Sprintf("role %q", r)
		}
	}
	return strings.Join(roles, " as ")
}

// Need is the permission that an operation requires. For Read, Write and Create, it includes a
// range of internal keys (see package keyspace).
type Need struct {
	Right Right      // 0 means that any role suffices, see Any
	Keys  util.Range // internal keys; a nil Limit means no upper bound

	precedesWrite bool // see AnyWriter
}

// Any is the Need of an operation that every role may perform.
var Any Need

// AnyWriter is Any for a step that precedes a write, such as opening a session. Only the advice in
// its denial differs.
var AnyWriter = Need{precedesWrite: true}

// Administration is the Need of an operation that only admins may perform.
var Administration = Need{Right: Administer}

// Key returns the Need for a permission on one internal key.
func Key(r Right, key []byte) Need {
	// The range [key, key+"\x00") contains only key.
	return Need{Right: r, Keys: util.Range{Start: key, Limit: append(slices.Clip(key), 0)}}
}

// Range returns the Need for a permission on a range of internal keys.
func Range(r Right, keys util.Range) Need { return Need{Right: r, Keys: keys} }

// Reading returns the Need of a request that reads a range of internal keys. An empty range, such as
// the page after the last one, reveals nothing, wherever it lies. Log entries use [Range], because all
// versions must decide alike.
func Reading(keys util.Range) Need {
	if keys.Limit != nil && bytes.Compare(keys.Start, keys.Limit) >= 0 {
		return Any
	}
	return Range(Read, keys)
}

// String describes the operation, to complete the message "... may not".
func (n Need) String() string {
	if record, _, ok := n.indexedRows(); ok {
		return fmt.Sprintf("%v %s", n.Right, record.Describe())
	}
	if indexing.KindDefinition.Is(n.Keys.Start) && n.Right == Read {
		return "list the indexes"
	}

	switch {
	case n.Right == 0: // Any
		return "do anything"
	case n.Right == Administer:
		return "administer the cluster"
	case n.lockName() != nil:
		return fmt.Sprintf("use lock %.100q", n.lockName())
	case n.isKey():
		if key, ok := keyspace.Attached(n.Keys.Start); ok {
			return fmt.Sprintf("%v key %s, which a lease or a TTL would delete", n.Right, keyspace.Describe(key))
		}
		return fmt.Sprintf("%v key %s", n.Right, keyspace.Describe(n.Keys.Start))
	}
	return fmt.Sprintf("%v all keys from %s on", n.Right, keyspace.Describe(n.Keys.Start))
}

// lockName returns the name of the lock whose queue n is about, or nil. The keys of a queue begin
// with the name and a zero byte.
func (n Need) lockName() []byte {
	locks := keyspace.Extension(keyspace.LockExtension)
	if !locks.Has(n.Keys.Start) {
		return nil
	}

	key := locks.Key(n.Keys.Start)
	if end := bytes.LastIndexByte(key, 0); end > 0 {
		return key[:end]
	}
	return nil
}

// Restricts reports whether the caller can lack a permission. The node itself has all of them, and
// so has a client without TLS until an admin exists.
func (t *Table) Restricts(c Caller) bool { return c.HasRoles() || c != "" && t.On() }

// Check returns a [*DeniedError] if the caller lacks the permission n.
func (t *Table) Check(c Caller, n Need) error {
	if !t.Restricts(c) {
		return nil
	}

	for name := range c.roles() {
		if name == "" && !t.On() {
			continue
		}

		switch role := t.role(name); {
		case role == nil && CheckName(name) == nil:
			return &DeniedError{Caller: c, Need: n, Role: name}
		case role == nil:
			return &DeniedError{Caller: c, Need: n}
		case !role.allows(n):
			return &DeniedError{Caller: c, Need: n, Role: role.Name}
		}
	}
	return nil
}

// role looks up a role by name, or by token if name is a result of RoleOfToken. It returns nil if
// no role matches.
func (t *Table) role(name string) *Role {
	if hash, ok := strings.CutPrefix(name, tokenPrefix); ok {
		return t.roleOfToken(hash)
	}
	i, found := t.find(name)
	if !found {
		return nil
	}
	return &t.Roles[i]
}

// find returns the position of a role, or where it would be inserted, and whether it exists.
func (t *Table) find(name string) (int, bool) {
	return slices.BinarySearchFunc(t.Roles, name, func(r Role, name string) int {
		return strings.Compare(r.Name, name)
	})
}

// roleOfToken returns the role that has the access token with a hexadecimal hash, or nil.
func (t *Table) roleOfToken(hash string) *Role {
	b, err := hex.DecodeString(hash)
	if err != nil || len(b) != len(Token{}) {
		return nil
	}
	return t.withToken(Token(b))
}

// allows reports whether the role grants the permission n. A range of user keys must lie within a
// single prefix of the role.
func (r *Role) allows(n Need) bool {
	switch {
	case n.Right == 0: // Any
		return true
	case n.Right == Administer:
		return r.Administer
	case keyspace.InExtensions(n.Keys): // the records of a feature, such as leases
		return r.Administer || r.allowsInExtension(n)
	case !keyspace.Users.Covers(n.Keys):
		return false // the range is not within one key space; only a faulty client sends that
	}

	// The role's prefixes are user keys, so strip the key space prefix from the range.
	start := keyspace.Users.Key(n.Keys.Start)
	var limit []byte // nil if the range extends to the end of the user keys
	if keyspace.Users.Has(n.Keys.Limit) {
		limit = keyspace.Users.Key(n.Keys.Limit)
	}

	within := func(prefix []byte) bool { return covers(prefix, start, limit) }
	switch n.Right {
	case Write:
		return slices.ContainsFunc(r.Write, within)
	case Create:
		return slices.ContainsFunc(r.Create, within) || slices.ContainsFunc(r.Write, within)
	}
	return slices.ContainsFunc(r.Read, within)
}

// allowsInExtension reports whether a role that is not an admin may access keys of an extension: a
// key space in which a feature, such as leases or outboxes, stores its own records.
func (r *Role) allowsInExtension(n Need) bool {
	// The record that attaches a key to a lease needs the permission for the attached key.
	if key, ok := keyspace.Attached(n.Keys.Start); ok {
		return n.isKey() && !keyspace.Leases.Has(key) && !indexing.Space.Has(key) && r.allows(Key(n.Right, key))
	}
	if indexing.Space.Has(n.Keys.Start) {
		return r.allowsInIndex(n)
	}

	readsLease := n.Right == Read && keyspace.IsLease(n.Keys.Start)
	isUsageMarker := keyspace.IsLeaseUsed(n.Keys.Start)
	if n.isKey() && (readsLease || isUsageMarker) {
		return true // any client that knows a lease's id may use the lease
	}

	// In an extension named user/…, the permissions for the user keys with the same bytes apply,
	// and Write also permits reading.
	userKeys, inUserExtension := keyspace.AsUsers(n.Keys)
	return inUserExtension && (r.allows(Range(n.Right, userKeys)) || r.allows(Range(Write, userKeys)))
}

// isKey reports whether n is about a single key: the range's limit is its start plus a zero byte.
func (n Need) isKey() bool {
	start, limit := n.Keys.Start, n.Keys.Limit
	return len(limit) == len(start)+1 && limit[len(start)] == 0 && bytes.HasPrefix(limit, start)
}

// covers reports whether all keys in [start, limit) start with prefix. A nil limit means no upper
// bound. It does not allocate.
func covers(prefix, start, limit []byte) bool {
	if !bytes.HasPrefix(start, prefix) {
		return false
	}

	// The prefix's exclusive upper bound is stem, with its final byte incremented.
	stem := prefix
	for len(stem) > 0 && stem[len(stem)-1] == 0xff {
		stem = stem[:len(stem)-1]
	}
	switch n := len(stem); {
	case n == 0: // the prefix has no upper bound
		return true
	case limit == nil:
		return false
	case bytes.HasPrefix(limit, prefix):
		return true
	default: // limit must be exactly the prefix's upper bound
		return len(limit) == n && bytes.Equal(limit[:n-1], stem[:n-1]) && limit[n-1] == stem[n-1]+1
	}
}

// usesLease reports whether an operation only sets a lease's usage marker, with an empty value and
// on the condition that the lease exists. The marker is a key that every write under the lease
// sets, so that a revocation notices newly attached keys. Every role may set it in this way.
func usesLease(op command.Op, conditions []command.Condition) bool {
	return len(op.Value) == 0 && slices.ContainsFunc(conditions, func(c command.Condition) bool {
		return c.Kind == command.CondPresent && keyspace.IsLease(c.Key) &&
			bytes.Equal(keyspace.LeaseUsedOf(c.Key), op.Key)
	})
}

// Needs returns the permissions that a write requires: first Write for the key of each operation,
// then Read for the keys of each condition, because a condition's result reveals data. If the write
// can only create a user key, both the operation and its "must not exist" condition require just
// Create, and so do the key's index declarations. Writing a lease's usage marker requires the admin
// permission, except as usesLease describes.
func Needs(ops []command.Op, conditions []command.Condition) []Need {
	needs := make([]Need, 0, len(ops)+len(conditions))
	created := createdBy(ops, conditions)

	for _, op := range ops {
		need := Key(Write, op.Key)
		appendsUserKey := op.Kind == command.OpAppend && keyspace.Users.Has(op.Key)
		switch {
		case appendsUserKey, declaresCreatedRow(op.Key, created), op.Kind == command.OpPut && created[string(op.Key)]:
			need.Right = Create
		case keyspace.IsLeaseUsed(op.Key) && !usesLease(op, conditions):
			need = Administration
		}
		needs = append(needs, need)
	}

	for _, c := range conditions {
		switch {
		case c.Kind == command.CondRange:
			needs = append(needs, Range(Read, util.Range{Start: c.Key, Limit: c.Limit}))
		case isAbsent(c) && created[string(c.Key)]:
			needs = append(needs, Key(Create, c.Key))
		default:
			needs = append(needs, Key(Read, c.Key))
		}
	}
	return needs
}

// createdBy returns the user keys that a write puts on the condition that they do not exist.
func createdBy(ops []command.Op, conditions []command.Condition) map[string]bool {
	var created map[string]bool // for each key that must be absent: whether the write puts it
	for _, c := range conditions {
		if isAbsent(c) && keyspace.Users.Has(c.Key) {
			if created == nil {
				created = map[string]bool{}
			}
			created[string(c.Key)] = false
		}
	}

	for _, op := range ops {
		if _, absent := created[string(op.Key)]; absent && op.Kind == command.OpPut {
			created[string(op.Key)] = true
		}
	}
	return created
}

// isAbsent reports whether a condition requires that its key does not exist.
func isAbsent(c command.Condition) bool { return c.Kind == command.CondVersion && c.Version == 0 }
