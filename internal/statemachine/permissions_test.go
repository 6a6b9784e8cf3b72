package statemachine

import (
	"testing"

	"github.com/skiffdb/skiff/internal/statemachine/access"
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
