package skiff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/dedup"
	"github.com/skiffdb/skiff/internal/base/sliceutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Rights are the permissions of a role. The zero value permits nothing.
type Rights struct {
	// Read and Write list the key prefixes that the role may read and write. An empty prefix
	// matches all keys. The conditions of a write and the reads of a transaction require read
	// permission.
	Read, Write [][]byte
	// Create lists key prefixes under which the role may add keys, but not read, overwrite or
	// delete them (write-once). It permits [DB.Append], [DB.PutIfAbsent], and a [DB.WriteIf] with
	// an [IfAbsent] condition for each key that it puts. Write implies Create. Keys with a lease or
	// a TTL require Write, because they are eventually deleted.
	Create [][]byte
	// Administer is the admin permission. It allows changing the membership, the leader and the
	// permissions of roles, inspecting and compacting a node's disk, and using the keys of
	// extensions, except for extensions named user/….
	Administer bool
}

// Role is a named set of permissions; see [Cluster.Grant].
type Role struct {
	Name string
	Rights
	Tokens int // number of access tokens
}

// Grant adds permissions to a role. A client's role is the common name in its certificate, or the
// role of its access token ([Cluster.NewToken]), which wins over any certificate. A client has only
// the permissions of its role. Members, and the program that embeds a node, have all permissions.
//
// Only a member or an admin can call Grant. It needs a quorum, and TLS on the node that serves it.
//
// Clients without TLS have full access until a role has the admin permission. From then on, the
// cluster always has an admin, and admits no member without TLS. So a node with [TLS.AllowPlain]
// refuses to grant the first admin permission.
//
// Permissions are part of the replicated state. A change applies to all writes after its log index,
// and to all reads of the state from that index on. A revocation also applies to open snapshots and
// transactions, once their node has applied it.
//
// A change is ordered like a write: after [ErrUnknownOutcome], it cannot undo your next change.
// While the disks or the session table are full, Grant and NewToken can fail like a write.
// Permissions can still be removed.
func (c Cluster) Grant(ctx context.Context, role string, r Rights) error {
	return c.changeRights(ctx, "grant", rightsChanges(access.Grant, role, r))
}

// Revoke removes permissions from a role. It ignores permissions that the role does not have.
// Revoking the permission of the last admin fails with [ErrRejected].
func (c Cluster) Revoke(ctx context.Context, role string, r Rights) error {
	return c.changeRights(ctx, "revoke", rightsChanges(access.Revoke, role, r))
}

// RemoveRole removes a role and its access tokens. Removing the last admin fails with
// [ErrRejected].
func (c Cluster) RemoveRole(ctx context.Context, role string) error {
	return c.changeRights(ctx, "remove role", []access.Change{{Op: access.Remove, Role: role}})
}

// NewToken creates an access token for a role. A client can authenticate with it instead of a
// certificate; see [DialOptions.Token]. The cluster stores only a hash of the token. The role must
// already have at least one permission.
func (c Cluster) NewToken(ctx context.Context, role string) (string, error) {
	token, err := c.db.newToken()
	if err != nil {
		return "", c.db.wrap(ctx, "make access token", err)
	}

	change := access.Change{Op: access.AddToken, Role: role, Token: access.HashToken(token)}
	if err := c.changeRights(ctx, "make access token", []access.Change{change}); err != nil {
		return "", err
	}
	return token, nil
}

// RevokeTokens revokes all access tokens of a role.
func (c Cluster) RevokeTokens(ctx context.Context, role string) error {
	return c.changeRights(ctx, "revoke access tokens", []access.Change{{Op: access.RemoveTokens, Role: role}})
}

// Roles returns all roles, sorted by name. Like all changes to permissions, it requires the admin
// permission; otherwise the error is [ErrDenied].
func (c Cluster) Roles(ctx context.Context) ([]Role, error) {
	if err := c.db.checkOpen(); err != nil {
		return nil, err
	}

	table, err := requestRights.send(ctx, c.db.backend, nil)
	if err != nil {
		return nil, c.db.wrap(ctx, "list roles", err)
	}

	roles := make([]Role, len(table.Roles))
	for i, r := range table.Roles {
		// On a node, table is the state machine's own.
		rights := Rights{
			Read:       sliceutil.DeepClone(r.Read),
			Write:      sliceutil.DeepClone(r.Write),
			Create:     sliceutil.DeepClone(r.Create),
			Administer: r.Administer,
		}
		roles[i] = Role{Name: r.Name, Rights: rights, Tokens: len(r.Tokens)}
	}
	return roles, nil
}

// rightsChanges returns one change with the operation op for each permission in r.
func rightsChanges(op access.Op, role string, r Rights) (changes []access.Change) {
	for _, p := range r.Read {
		changes = append(changes, access.Change{Op: op, Role: role, Right: access.Read, Prefix: p})
	}
	for _, p := range r.Write {
		changes = append(changes, access.Change{Op: op, Role: role, Right: access.Write, Prefix: p})
	}
	for _, p := range r.Create {
		changes = append(changes, access.Change{Op: op, Role: role, Right: access.Create, Prefix: p})
	}
	if r.Administer {
		changes = append(changes, access.Change{Op: op, Role: role, Right: access.Administer})
	}
	return changes
}

// changeRights sends changes to the cluster's permission table. op names the operation in errors.
func (c Cluster) changeRights(ctx context.Context, op string, changes []access.Change) error {
	if err := c.db.checkOpen(); err != nil {
		return err
	}
	return c.db.wrap(ctx, op, writeRights(ctx, c.db.backend, changes))
}

// writeRights applies changes of permissions in a session, like a write of keys.
//
// There is no such session while the session table or the disks are full. An admin must still be
// able to revoke the permissions of whoever has filled them. Such removals then have only a call
// ID, see package dedup.
func writeRights(ctx context.Context, b backend, changes []access.Change) error {
	_, err := b.Write(ctx, session.NewAccessChange(changes))
	switch {
	case errors.Is(err, ErrNotApplied) && session.NoSession(err) && access.OnlyRemoves(changes):
		call := protocol.Call[access.Change]{ID: dedup.NewID(access.EncodeChanges(changes)), Items: changes}
		_, err = requestChangeRights.send(ctx, b, call)
	case errors.Is(err, access.ErrInvalid):
		err = cmp.Or(whyInvalid(ctx, b, changes), err)
	}
	return err
}

// whyInvalid returns the detailed error of a dry run of changes, or nil. The state machine reports
// only a status.
func whyInvalid(ctx context.Context, b backend, changes []access.Change) error {
	if table, err := requestRights.send(ctx, b, nil); err == nil {
		if _, err := table.Apply(changes); err != nil {
			return withCause(ErrRejected, err)
		}
	}
	return nil
}

// As returns a handle that acts as the given role, for code that serves requests on behalf of
// others. The new handle has only the permissions that both db and the role have. An unknown role
// has no permissions, nor has a name that cannot be a role, such as "".
//
// Close and SetReadOnly on the handle require the admin permission, because
// they affect all handles that share its connection.
//
// Each role uses its own writer session in the cluster. On a client ([Dial]), each role also uses
// its own connection.
func (db *DB) As(role string) *DB { return db.as(access.RoleNamed(role)) }

// as is As for a valid role, or for the pseudo-role of a token.
func (db *DB) as(role string) *DB {
	derived := *db
	derived.backend = db.backend.as(role)
	derived.hasRole = true
	return &derived
}

// AsToken is like [DB.As], but uses the permissions of an access token ([Cluster.NewToken]). It is
// for code that serves callers that present a token. The error is [ErrDenied] if the token belongs
// to no role, or to a secret that the node no longer trusts. Any other error means that the token
// could not be checked, for example because there is no leader. If the token is revoked later, the
// handle loses its permissions. A later rotation of the secret does not affect it, so call AsToken
// for each request. AsToken is safe for concurrent use.
func (db *DB) AsToken(ctx context.Context, token string) (*DB, error) {
	if err := db.checkOpen(); err != nil {
		return nil, err
	}

	if err := secure.CheckFormat(token); err != nil {
		return nil, db.wrap(ctx, "check access token", withCause(ErrDenied, fmt.Errorf("the token %w", err)))
	}

	hash := access.HashToken(token)
	secrets, err := db.backend.CheckToken(ctx, hash)
	if err != nil {
		return nil, db.wrap(ctx, "check access token", err)
	}
	if err := secure.CheckFingerprint(token, secrets); err != nil {
		return nil, db.wrap(ctx, "check access token", withCause(ErrDenied, err))
	}
	return db.as(access.RoleOfToken(hash)), nil
}

// Listener returns a listener that serves HTTPS on inner, like "skiff serve". Use it for a server
// whose callers send access tokens; see [DB.AsToken]. Pass it to [net/http.Server.Serve], and leave
// the server's TLSConfig nil. protocols may have "h2", for HTTP/2.
//
// With a secret, the certificate is valid for the name that the client has dialed, and
// "skiff cert ca --secret-file" writes its CA. Client certificates are optional, and verified. The
// files are reloaded like a node's. The result is safe for concurrent use.
//
// Listener returns an [*OptionError] for invalid settings, or the error of reading a file. It does not
// close inner then.
func (t *TLS) Listener(inner net.Listener, protocols ...string) (net.Listener, error) {
	if t == nil {
		return nil, &OptionError{"TLS", "is nil; name a secret or certificate files"}
	}
	if err := t.validate(); err != nil {
		return nil, err
	}

	layer, err := t.layer()
	if err != nil {
		return nil, &Error{Op: "listen", Err: err}
	}
	return layer.Listener(inner, protocols...), nil
}

// checkMayAffectOthers returns an error if the handle comes from [DB.As] and lacks the admin
// permission. It guards Close and SetReadOnly, which affect all handles of the connection.
func (db *DB) checkMayAffectOthers() error {
	if !db.hasRole {
		return nil
	}
	// Only an admin may read the permission table, so this request serves as the check.
	_, err := requestRights.send(db.callContext(), db.backend, nil)
	return err
}

// checkGrants refuses grants on a node without TLS, where any process can connect as a member. During
// a migration to TLS it refuses only an admin, which would shut out the members without TLS.
func (n *Node) checkGrants(changes []access.Change) error {
	mode := n.options.TLS.mode()
	for _, c := range changes {
		switch {
		case c.Op != access.Grant && c.Op != access.AddToken:
		case mode == TLSNone:
			return withCause(ErrRejected,
				fmt.Errorf(`roles need TLS, and %s has none: start the nodes with a secret from "skiff secret"`, n.address))
		case mode == TLSOptional && c.Right == access.Administer:
			return withCause(ErrRejected, fmt.Errorf("an admin would shut out members without TLS: "+
				"first restart %s without AllowPlain (--tls-allow-plain)", n.address))
		}
	}
	return nil
}

// refuseRolesWithoutTLS keeps a forgotten TLS setting from opening the keys that roles protect.
func (n *Node) refuseRolesWithoutTLS(context.Context) error {
	if n.options.TLS != nil || n.options.Insecure {
		return nil
	}

	hasRoles, err := n.hasRoles()
	if err != nil || !hasRoles {
		return err
	}
	return &OptionError{"TLS.SecretFile", "is not set, but the data has roles, which need TLS; " +
		"name the cluster's secret or its certificate files, or set Insecure to run without authentication"}
}

// hasRoles reports whether a starting node's data has a role. After a power loss, the first grant
// may be only in the log.
func (n *Node) hasRoles() (bool, error) {
	if len(n.fsm.Rights().Roles) > 0 {
		return true, nil
	}

	first, firstErr := n.log.FirstIndex()
	last, lastErr := n.log.LastIndex()
	if err := cmp.Or(firstErr, lastErr); err != nil {
		return false, err
	}
	for i := max(first, n.fsm.Applied()+1); i <= last; i++ {
		var entry raft.Log
		if err := n.log.GetLog(i, &entry); err != nil {
			return false, err
		}
		if isGrant(&entry) {
			return true, nil
		}
	}
	return false, nil
}

// isGrant reports whether a log entry grants a permission.
func isGrant(entry *raft.Log) bool {
	if entry.Type != raft.LogCommand {
		return false
	}
	c, err := command.Decode(entry.Data)
	if err != nil || len(c.Access) == 0 { // the state machine reports an invalid entry
		return false
	}

	changes, _ := access.DecodeChanges(c.Access)
	return slices.ContainsFunc(changes, func(c access.Change) bool { return c.Op == access.Grant })
}

func init() {
	secure.AsPlainClient = func(node any) any {
		n := node.(*Node)
		db := n.DB()
		db.backend = &local{Handle: n.database.As(access.Client(""), &n.database.ProcessViews), n: n}
		db.hasRole = true
		return db
	}
}

// deniedLogInterval is the minimum time between two log records about denied requests from the same
// caller.
const deniedLogInterval = time.Minute

// logDenied logs a denied request, rate-limited per caller. It omits err's text, because a key can
// be confidential.
func (n *Node) logDenied(c access.Caller, err error) {
	if !n.logLimiter.First("denied "+c.String(), deniedLogInterval) { // all tokens count as one caller
		return
	}

	attrs := []any{"caller", c.String()}
	if denied, ok := errors.AsType[*access.DeniedError](err); ok {
		// The result of a write does not name the role.
		again, ok := errors.AsType[*access.DeniedError](n.fsm.Rights().Check(c, denied.Need))
		if ok && again.Role != "" {
			attrs = append(attrs, "role", again.Role)
		}
		if denied.Need.Right != 0 {
			attrs = append(attrs, "needs", denied.Need.Right.String())
		}
	}
	n.logger.Warn("permission denied", attrs...)
}
