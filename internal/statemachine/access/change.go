package access

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
)

// Change is an idempotent change to a role.
type Change struct {
	Op     Op
	Role   string
	Right  Right  // for Grant and Revoke
	Prefix []byte // for Grant and Revoke of Read, Write or Create
	Token  Token  // for AddToken
}

// Op is the kind of a Change. The numbers are part of the stored format.
type Op uint8

const (
	Grant        Op = 1 // grants a permission, and creates the role if necessary
	Revoke       Op = 2 // revokes a permission
	Remove       Op = 3 // removes the role
	AddToken     Op = 4 // adds an access token to the role
	RemoveTokens Op = 5 // removes all access tokens of the role
)

// OnlyRemoves reports whether changes can give no role more access.
func OnlyRemoves(changes []Change) bool {
	return !slices.ContainsFunc(changes, func(c Change) bool {
		return c.Op != Revoke && c.Op != Remove && c.Op != RemoveTokens
	})
}

// Limits of a table. They must be the same on all nodes.
const (
	maxName  = 64      // bytes of a role's name
	maxTable = 1 << 20 // bytes of the encoded table
)

// Reasons to refuse a change.
var (
	ErrNoAdministrator = errors.New("no admin role would be left; first grant the administer permission to another role")
	ErrInvalid         = errors.New("invalid change of permissions")
	ErrTableFull       = errors.New("too many roles and prefixes")
)

// CheckName returns an error if name is not a valid role name.
func CheckName(name string) error {
	switch {
	case name == "" || len(name) > maxName:
		return fmt.Errorf("%w: the name of a role has 1 to %d bytes", ErrInvalid, maxName)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) ||
		strings.HasPrefix(name, tokenPrefix):
		return fmt.Errorf("%w: %q cannot be the name of a role", ErrInvalid, name)
	}
	return nil
}

// Apply returns a new table with the changes applied, either all of them or none.
func (t *Table) Apply(changes []Change) (*Table, error) {
	next := &Table{Roles: slices.Clone(t.Roles)}
	for len(changes) > 0 {
		c := changes[0]
		if err := CheckName(c.Role); err != nil {
			return nil, err
		}

		var prefixes [][]byte // applying them one by one would take quadratic time
		for len(changes) > 0 && changes[0].sameButForPrefix(c) {
			prefixes = append(prefixes, bytes.Clone(changes[0].Prefix))
			changes = changes[1:]
		}
		if err := next.apply(c, prefixes); err != nil {
			return nil, err
		}
	}

	if t.On() && !next.On() {
		return nil, ErrNoAdministrator
	}
	if len(next.Encode()) > maxTable {
		return nil, ErrTableFull
	}
	return next, nil
}

func (c Change) sameButForPrefix(other Change) bool {
	return c.Op == other.Op && c.Role == other.Role && c.Right == other.Right && c.Token == other.Token
}

// apply applies a change in place, for each of the prefixes. t must be the private copy that Apply
// has made.
func (t *Table) apply(c Change, prefixes [][]byte) error {
	i, found := t.find(c.Role)
	switch {
	case c.Op == Remove && found:
		t.Roles = slices.Delete(t.Roles, i, i+1)
		return nil
	case c.Op == Grant && !found:
		t.Roles = slices.Insert(t.Roles, i, Role{Name: c.Role})
	case c.Op == AddToken && !found:
		return fmt.Errorf("%w: there is no role %q; grant it a permission first", ErrInvalid, c.Role)
	case !found: // nothing to revoke or remove
		return nil
	}

	r := &t.Roles[i]
	switch c.Op {
	case Grant, Revoke:
		return r.set(c.Right, prefixes, c.Op == Grant)
	case AddToken:
		if !slices.Contains(r.Tokens, c.Token) {
			r.Tokens = append(slices.Clip(r.Tokens), c.Token)
		}
		return nil
	case RemoveTokens:
		r.Tokens = nil
		return nil
	}
	return fmt.Errorf("%w: kind %d", ErrInvalid, c.Op)
}

// set grants or revokes a permission. It copies slices instead of modifying them, because the
// previous table shares them.
func (r *Role) set(right Right, changed [][]byte, allowed bool) error {
	var prefixes *[][]byte
	switch right {
	case Administer:
		r.Administer = allowed
		return nil
	case Read:
		prefixes = &r.Read
	case Write:
		prefixes = &r.Write
	case Create:
		prefixes = &r.Create
	default:
		return fmt.Errorf("%w: %v", ErrInvalid, right)
	}

	if allowed {
		merged := slices.Concat(*prefixes, changed)
		slices.SortStableFunc(merged, bytes.Compare) // nil equals the empty prefix, but is encoded differently
		*prefixes = slices.CompactFunc(merged, bytes.Equal)
		return nil
	}

	slices.SortFunc(changed, bytes.Compare)
	*prefixes = slices.DeleteFunc(slices.Clone(*prefixes), func(prefix []byte) bool {
		_, revoked := slices.BinarySearchFunc(changed, prefix, bytes.Compare)
		return revoked
	})
	return nil
}

// Encode returns the stored form of the table.
func (t *Table) Encode() []byte { return encode(t) }

// DecodeTable is the inverse of Encode. An empty input is the empty table.
func DecodeTable(b []byte) (*Table, error) {
	t := &Table{}
	if len(b) == 0 {
		return t, nil
	}
	return t, msgpackutil.Unmarshal(b, t)
}

// EncodeChanges encodes changes for a command.
func EncodeChanges(changes []Change) []byte { return encode(changes) }

// DecodeChanges is the inverse of EncodeChanges.
func DecodeChanges(b []byte) (changes []Change, err error) {
	err = msgpackutil.Unmarshal(b, &changes)
	return changes, err
}

func encode(v any) []byte {
	b, err := msgpack.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("access: encoding into memory: %v", err)) // unreachable
	}
	return b
}
