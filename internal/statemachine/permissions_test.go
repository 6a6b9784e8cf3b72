package statemachine

import (
	"errors"
	"io"
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A read that overlaps a revocation may have seen later writes, so it is denied.
func TestRevocationDuringRead(t *testing.T) {
	var p permissions
	setRoles := func(roles ...access.Role) error {
		return p.change(&access.Table{Roles: roles}, func() error { return nil })
	}
	admin := access.Role{Name: "admin", Administer: true}
	require.NoError(t, setRoles(admin, access.Role{Name: "app"}))
	require.NoError(t, p.read(access.Client("app"), access.Any, func() error { return nil }))
	if p.read(access.Client("app"), access.Any, func() error { return setRoles(admin) }) == nil {
		t.Error("got no error, want a denial")
	}
}

// While a new table is being written, and after that has failed, a read may see either state. So
// both tables must allow it.
func TestReadDuringPermissionChange(t *testing.T) {
	tableWith := func(role string) *access.Table {
		return &access.Table{Roles: []access.Role{{Name: "admin", Administer: true}, {Name: role}}}
	}
	var p permissions
	succeed := func() error { return nil }
	check := func(when string) {
		for role, allowed := range map[string]bool{"admin": true, "old": false, "new": false} {
			if err := p.read(access.Client(role), access.Any, succeed); (err == nil) != allowed {
				t.Errorf("role %s, %s: got %v, want allowed: %t", role, when, err, allowed)
			}
		}
	}

	require.NoError(t, p.change(tableWith("old"), succeed))
	err := p.change(tableWith("new"), func() error {
		check("during the write")
		return io.ErrShortWrite
	})
	if !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("got %v, want the error of the write", err)
	}
	check("after the failed write")
}

// A view that has the writes after a revocation must also have the revocation.
func TestViewHasThePermissionsOfItsState(t *testing.T) {
	revoked := &access.Table{Roles: []access.Role{{Name: "admin", Administer: true}}}
	wantRevoked := func(t *testing.T, m *machine, open func() (*storage.Snapshot, error)) {
		t.Helper()
		view, table, err := m.permissions.openView(open)
		require.NoError(t, err)
		defer view.Release()

		if table.Check(access.Client("app"), access.Any) == nil {
			t.Error("the view has the old table, which allows everything")
		}
	}
	store := func(m *machine) error {
		var b storage.Batch
		b.SetAccess(revoked.Encode())
		return m.Store().Write(&b)
	}

	t.Run("the table changes while the view opens", func(t *testing.T) {
		m := freshMachine(t)
		wantRevoked(t, m, func() (*storage.Snapshot, error) {
			require.NoError(t, m.permissions.change(revoked, func() error { return store(m) }))
			return m.Store().Snapshot()
		})
	})

	t.Run("the view opens while the table changes", func(t *testing.T) {
		m := freshMachine(t)
		require.NoError(t, m.permissions.change(revoked, func() error {
			require.NoError(t, store(m))
			wantRevoked(t, m, m.Store().Snapshot)
			return nil
		}))
	})
}

// A damaged table is not mistaken for an empty one, which would allow everything.
func TestDamagedPermissionsAreCorruption(t *testing.T) {
	store := freshMachine(t).Store()
	var b storage.Batch
	b.SetAccess([]byte("damaged"))
	require.NoError(t, store.Write(&b))
	if _, err := openMachine(store, nil); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}

// A change of permissions is not acknowledged if it cannot be decoded or stored.
func TestFailedPermissionChange(t *testing.T) {
	m := freshMachine(t)
	grant := access.EncodeChanges([]access.Change{{Op: access.Grant, Role: "root", Right: access.Administer}})
	if r := m.results(t, entry(1, command.EncodeAccess(grant[:len(grant)-1]))); r[0].Status != command.StatusInvalid {
		t.Errorf("a truncated change: got %v, want StatusInvalid", r[0].Status)
	}
	require.NoError(t, m.Store().Close())
	if _, err := m.Apply([]Entry{entry(2, command.EncodeAccess(grant))}); err == nil {
		t.Error("a closed store: got no error")
	}
}
