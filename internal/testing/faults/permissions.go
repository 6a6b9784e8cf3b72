package faults

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/skiffdb/skiff"
)

// Permissions is a workload whose clients grant and revoke permissions, list them, and use them.
// Each permission must be a linearizable register, so the late copy of a retried call must not undo
// a later call, not even after an election.
//
// The workload needs a cluster with TLS, so it is not in [All].
var Permissions = Workload{"permissions", func(s *scope) work { return &permissions{scope: s} }}

const granteeRole = "grantee"

// permissionLives are the sequences of changes, true for a Grant, after which a permission is only
// read. They are short, because further changes would hide the effect of a late copy. Most end with
// a Revoke, which exposes a copy of the first call.
var permissionLives = [][]bool{{true}, {true, false}, {true, false}, {true, false}, {true, false, true}}

// permissions holds the history of all clients. Permission n lets granteeRole read one prefix.
type permissions struct {
	*scope
	count   int // number of permissions; they are numbered from 0
	changes []permissionOp
	reads   []permissionOp
}

// permissionOp is a Grant, a Revoke, or a successful read of one permission.
type permissionOp struct {
	client     int
	permission int
	granted    bool
	call, end  int64 // end is 0 if the outcome is unknown
}

func (p *permissions) prefixOf(permission int) []byte { return p.key(fmt.Sprintf("%d/", permission)) }

func (p *permissions) begin(ctx context.Context) error {
	cluster := handle(p.nodes, 0).Cluster()
	if err := GrantToClients(ctx, cluster); err != nil {
		return err
	}
	// The role keeps one permission, so that a denial always concerns the key.
	return cluster.Grant(ctx, granteeRole, skiff.Rights{Read: [][]byte{[]byte(granteeRole)}})
}

func (p *permissions) client(cl *client) (step func()) {
	return func() {
		time.Sleep(time.Duration(cl.rnd.Int64N(int64(permissionRest))))
		permission := p.newPermission()
		for _, granted := range permissionLives[cl.rnd.IntN(len(permissionLives))] {
			p.change(cl, permissionOp{client: cl.id, permission: permission, granted: granted})
			if cl.rnd.IntN(2) == 0 {
				p.read(cl, permission)
			}
		}
		p.read(cl, cl.rnd.IntN(permission+1))
	}
}

// permissionRest is the longest pause between two permissions. A fault mostly begins during a pause,
// so it delays a first Grant, whose late copy then has later calls to undo.
const permissionRest = time.Second

func (p *permissions) newPermission() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.count++
	return p.count - 1
}

// change makes and records a Grant or a Revoke. One that fails counts as unknown.
func (p *permissions) change(cl *client, op permissionOp) {
	ctx, cancel := cl.opContext()
	defer cancel()
	change := skiff.Cluster.Revoke
	if op.granted {
		change = skiff.Cluster.Grant
	}

	op.call = p.now()
	if change(cl.db().Cluster(), ctx, granteeRole, skiff.Rights{Read: [][]byte{p.prefixOf(op.permission)}}) == nil {
		op.end = p.now()
		p.wrote(nil)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.changes = append(p.changes, op)
}

// read finds out whether a permission is granted, either from the list of roles or by using it.
func (p *permissions) read(cl *client, permission int) {
	ctx, cancel := cl.opContext()
	defer cancel()
	isGranted := isListed
	if cl.rnd.IntN(2) == 0 {
		isGranted = isReadable
	}

	call := p.now()
	granted, err := isGranted(ctx, cl.anyDB(), p.prefixOf(permission))
	if p.answered(err) {
		p.recordRead(permissionOp{
			client:     cl.id,
			permission: permission,
			granted:    granted,
			call:       call,
			end:        p.now(),
		})
	}
}

func (p *permissions) recordRead(op permissionOp) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reads = append(p.reads, op)
}

func isListed(ctx context.Context, db *skiff.DB, prefix []byte) (bool, error) {
	granted, err := grantedPrefixes(ctx, db)
	return granted[string(prefix)], err
}

func isReadable(ctx context.Context, db *skiff.DB, prefix []byte) (bool, error) {
	_, err := db.As(granteeRole).WithContext(ctx).Has(prefix, nil)
	if errors.Is(err, skiff.ErrDenied) {
		return false, nil
	}
	return true, err
}

// grantedPrefixes returns the prefixes that granteeRole may read.
func grantedPrefixes(ctx context.Context, db *skiff.DB) (map[string]bool, error) {
	roles, err := db.Cluster().Roles(ctx)
	granted := map[string]bool{}
	for _, role := range roles {
		if role.Name != granteeRole {
			continue
		}
		for _, prefix := range role.Read {
			granted[string(prefix)] = true
		}
	}
	return granted, err
}

// check reads all permissions once more through each member, checks the history, and revokes them.
func (p *permissions) check(ctx context.Context) {
	p.t.Helper()
	p.everywhere(func(node int, db *skiff.DB) { p.readAll(ctx, node, db) })
	if result, info := checkPermissions(p.changes, p.reads, p.now()); result != porcupine.Ok {
		p.failf("not linearizable (%s), see %s", result, visualize(info))
	}

	var all skiff.Rights
	for permission := range p.count {
		all.Read = append(all.Read, p.prefixOf(permission))
	}
	if err := p.nodes.Client().Cluster().Revoke(ctx, granteeRole, all); err != nil {
		p.failf("revoke all: %v", err)
	}
}

func (p *permissions) readAll(ctx context.Context, node int, db *skiff.DB) {
	op := permissionOp{client: finalReader + node, call: p.now()}
	granted, err := grantedPrefixes(ctx, db)
	if err != nil {
		p.failf("node %d: roles: %v", node, err)
		return
	}
	op.end = p.now()

	for permission := range p.count {
		op.permission = permission
		op.granted = granted[string(p.prefixOf(permission))]
		p.recordRead(op)
	}
}

// checkPermissions checks that a history is linearizable. end is as in checkRegisters.
func checkPermissions(changes, reads []permissionOp, end int64) (porcupine.CheckResult, porcupine.LinearizationInfo) {
	var ops []porcupine.Operation
	for _, change := range changes {
		ops = append(ops, change.asRegister(writeRegister))
	}
	for _, read := range reads {
		ops = append(ops, read.asRegister(readRegister))
	}
	return checkRegisters(ops, end)
}

// asRegister converts op for registerModel.
func (op permissionOp) asRegister(action registerAction) porcupine.Operation {
	value := ""
	if op.granted {
		value = "granted"
	}
	return porcupine.Operation{
		ClientId: op.client,
		Call:     op.call,
		Return:   op.end,
		Input:    registerInput{action: action, key: op.permission, value: value},
		Output:   registerOutput{value: value},
	}
}
