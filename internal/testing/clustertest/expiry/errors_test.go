package expiry_test

import (
	"errors"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// A handle's first call checks the feature level. If that fails, only a write has an outcome.
func TestFailedLevelCheckOfReadHasNoOutcome(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		db := c.Node(0).DB()
		c.Stop(0)

		errs := map[string]error{}
		_, errs["Expiry"] = db.Expiry(t.Context(), []byte("k"))
		_, errs["Now"] = db.Now(t.Context())
		_, errs["Leases.Status"] = db.Leases().Status(t.Context(), 1)
		for _, err := range db.Leases().All(t.Context()) {
			errs["Leases.All"] = err
		}
		for read, err := range errs {
			if !errors.Is(err, skiff.ErrNotRunning) || errors.Is(err, skiff.ErrNotApplied) {
				t.Errorf("%s: got %v, want ErrNotRunning without ErrNotApplied", read, err)
			}
		}

		if err := db.KeepTTL().Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("Put: got %v, want ErrNotApplied", err)
		}
	})
}
