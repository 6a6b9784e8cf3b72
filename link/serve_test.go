package link

import (
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// hookError calls its function for its text. saveStatus does that between its read and its write.
type hookError func()

func (hook hookError) Error() string {
	hook()
	return "not running"
}

// The leader stores the error of a link that does not run, while SyncPartner stores the site ids.
// Without those, a replaced partner is not detected, and a removal leaves its copies permanent.
func TestSavedErrorKeepsSiteIDsOfConcurrentSync(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, here, there := t.Context(), skifftest.New(t, 1).DB(0), skifftest.New(t, 1)
		p := Partner{Name: "paris", Nodes: []string{there.Address(0)}}
		require.NoError(t, SetPartner(ctx, here, p))

		r := partnerRunner{clusterHandle: newClusterHandle(here)}
		r.saveStatus(ctx, p, nil, hookError(func() { require.NoError(t, SyncPartner(ctx, here, there.DB(0), p)) }))

		stored, _, err := r.loadPartner(ctx, p.Name)
		require.NoError(t, err)
		if stored.Status.B.Site == "" {
			t.Errorf("got the status %+v, want the partner's site id in it", stored)
		}
	})
}
