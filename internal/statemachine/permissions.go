package statemachine

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// permissions holds the access control table for lock-free reads. A read must be allowed by the
// table that belongs to the state that it reads. Reads do not wait while the table changes.
// Instead, during the change both the old and the new table must allow them.
type permissions struct {
	inUse atomic.Pointer[permissionTables]
}

// permissionTables is the immutable set of tables that a read must satisfy.
type permissionTables struct {
	table *access.Table
	next  *access.Table // the new table while it is being written to the store; otherwise nil
}

// check returns an error unless all tables in the set allow the caller the permission n.
func (p *permissionTables) check(c access.Caller, n access.Need) error {
	err := p.table.Check(c, n)
	if err == nil && p.next != nil {
		err = p.next.Check(c, n)
	}
	return err
}

// current returns the table that is in effect, which during a change is still the old table.
func (p *permissions) current() *access.Table {
	if tables := p.inUse.Load(); tables != nil {
		return tables.table
	}
	return &access.Table{}
}

// change replaces the table. It calls write to make the corresponding change to the store, and
// enforces both tables until write returns.
func (p *permissions) change(table *access.Table, write func() error) error {
	p.inUse.Store(&permissionTables{table: p.current(), next: table})
	if err := write(); err != nil {
		return err
	}
	p.inUse.Store(&permissionTables{table: table})
	return nil
}

// read calls fn, which reads the store, and checks the caller's permission before and after the
// call. If the second check fails, the data that fn has read must not be used.
func (p *permissions) read(c access.Caller, n access.Need, fn func() error) error {
	before := p.inUse.Load()
	if err := before.check(c, n); err != nil {
		return err
	}
	err := fn()
	if after := p.inUse.Load(); after != before { // the table changed while fn was reading
		if denied := after.check(c, n); denied != nil {
			return denied
		}
	}
	return err
}

// openView calls open, and returns its view with the table that the view has. It shares the table in
// use unless that is changing, because decoding up to 1 MiB costs more than most reads.
func (p *permissions) openView(open func() (*storage.Snapshot, error)) (*storage.Snapshot, *access.Table, error) {
	before := p.inUse.Load()
	view, err := open()
	if err != nil {
		return nil, nil, err
	}

	unchanged := before.next == nil && before == p.inUse.Load()
	if unchanged {
		return view, before.table, nil
	}

	table, err := loadPermissions(view)
	if err != nil {
		view.Release()
		return nil, nil, err
	}
	return view, table, nil
}

// loadPermissions reads the access control table from a store or a read view.
func loadPermissions(store interface{ Access() ([]byte, error) }) (*access.Table, error) {
	data, err := store.Access()
	if err != nil {
		return nil, err
	}
	table, err := access.DecodeTable(data)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
	}
	return table, nil
}

// Rights returns the current table of roles and permissions.
func (m *Machine) Rights() *access.Table { return m.permissions.current() }

// ReadAs is like Read, but checks that the caller has the permission n. The empty caller is the
// node itself, and is not checked. After an error, the data that fn has read must not be used.
func (m *Machine) ReadAs(c access.Caller, n access.Need, fn func(*storage.Store) error) error {
	if c == "" {
		return m.Read(fn)
	}
	return m.permissions.read(c, n, func() error { return m.Read(fn) })
}

// GetAs is like Get, but checks that the caller may read the key.
func (m *Machine) GetAs(c access.Caller, key []byte, ro *opt.ReadOptions) (value []byte, version uint64, err error) {
	if c == "" { // the node itself
		return m.Get(key, ro)
	}
	err = m.permissions.read(c, access.Key(access.Read, key), func() (err error) {
		value, version, err = m.Get(key, ro)
		return err
	})
	if err != nil {
		return nil, 0, err
	}
	return value, version, nil
}

// Snapshot opens a read view, and returns the table of roles and permissions in it.
func (m *Machine) Snapshot() (snap *storage.Snapshot, rights *access.Table, err error) {
	return m.permissions.openView(func() (snap *storage.Snapshot, err error) {
		err = m.Read(func(s *storage.Store) (err error) {
			snap, err = s.Snapshot()
			return err
		})
		return snap, err
	})
}

// changePermissions applies encoded changes to the access control table, if the caller is allowed
// to make them.
func (b *batch) changePermissions(changes []byte, index uint64) command.Result {
	r := command.Result{Index: index}
	// Until an admin exists, a client without TLS passes Check, but only members may change the table.
	clientBeforeAdmin := !b.permissions.On() && b.caller != ""
	if clientBeforeAdmin || b.permissions.Check(b.caller, access.Administration) != nil {
		r.Status = command.StatusDenied
		return r
	}
	decoded, err := access.DecodeChanges(changes)
	for i := range decoded {
		if decoded[i].Right == access.Create && b.level < command.LevelCreate {
			decoded[i].Right = 0 // reject it as an unknown permission, as the lower feature levels do
		}
	}
	var next *access.Table
	if err == nil {
		next, err = b.permissions.Apply(decoded)
	}
	switch {
	case errors.Is(err, access.ErrNoAdministrator):
		r.Status = command.StatusNoAdministrator
	case err != nil:
		r.Status = command.StatusInvalid
	default:
		b.permissions = next
	}
	return r
}

// checksCaller reports whether the permissions of the entry's caller are checked.
func (b *batch) checksCaller() bool {
	return b.permissions.Restricts(b.caller) && checksRoles(b.level, b.permissions)
}

// ChecksRoles reports whether the permissions of roles are checked for all entries from now on.
// Until then, a node must check a write before it proposes it.
func (m *Machine) ChecksRoles() bool { return checksRoles(m.Level(), m.Rights()) }

// checksRoles reports whether entries need their callers' permissions. Once true, it stays true.
// Below LevelRoles it takes an admin: stored logs have entries that were allowed until then.
func checksRoles(level uint64, table *access.Table) bool {
	return level >= command.LevelRoles || table.On()
}

// checkPermissions returns a rejection if the caller lacks a permission that a write needs, and
// otherwise nil. A condition reveals information about its keys, so it needs read permission for
// them. The keys of appends must already include their suffix.
func (b *batch) checkPermissions(ops []command.Op, conditions []command.Condition) *command.Rejection {
	if !b.checksCaller() {
		return nil
	}

	for i, need := range access.Needs(ops, conditions) {
		isCondition := i >= len(ops)
		if b.permissions.Check(b.caller, needAtLevel(b.level, need, isCondition)) != nil {
			return command.Denied(i)
		}
	}
	return nil
}

// needAtLevel returns what need requires at a feature level. Below the level that relaxed a rule,
// the stricter rule applies.
func needAtLevel(level uint64, need access.Need, isCondition bool) access.Need {
	adminOnlyExtension := level < command.LevelUserExtensions && keyspace.InExtensions(need.Keys)
	adminOnlyLease := level < command.LevelLeases && keyspace.Leases.Covers(need.Keys)
	adminOnlyIndex := level < command.LevelIndexes && indexing.Space.Has(need.Keys.Start)
	if adminOnlyExtension || adminOnlyLease || adminOnlyIndex {
		return access.Administration
	}

	if need.Right == access.Create && level < command.LevelCreate {
		need.Right = access.Write
		if isCondition {
			need.Right = access.Read
		}
	}
	return need
}
