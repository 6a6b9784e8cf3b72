package data_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A snapshot returns the versions that its keys had when it was taken, in every key space.
func TestSnapshotVersions(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, users *skiff.DB) {
		ctx := clustertest.Context(t)
		for _, db := range []*skiff.DB{users, users.Extension("e")} {
			var want []string
			var last uint64
			for _, key := range []string{"a", "k1", "k2", "z"} {
				var err error
				last, err = db.PutIfAbsent(ctx, []byte(key), []byte("old"))
				require.NoError(t, err)
				want = append(want, fmt.Sprint(key, "=old@", last))
			}
			snapshot, err := db.GetSnapshot()
			require.NoError(t, err)
			defer snapshot.Release()
			clustertest.MustPut(t, db, "k1", "new")
			later, err := db.PutIfAbsent(ctx, []byte("k3"), nil)
			require.NoError(t, err)

			if version, err := snapshot.Version(); err != nil || version < last || version >= later {
				t.Errorf("Version() = %d, %v, want at least %d and less than %d", version, err, last, later)
			}
			value, version, err := snapshot.GetVersioned(ctx, []byte("k1"))
			if got := fmt.Sprintf("k1=%s@%d", value, version); err != nil || got != want[1] {
				t.Errorf("GetVersioned = %s, %v, want %s", got, err, want[1])
			}
			if _, version, err := snapshot.GetVersioned(ctx, []byte("k3")); version != 0 || err != leveldb.ErrNotFound {
				t.Errorf("GetVersioned of a later key = %d, %v, want 0 and leveldb.ErrNotFound", version, err)
			}
			var got []string
			for c, err := range snapshot.ScanVersioned(ctx, util.BytesPrefix([]byte("k"))) {
				require.NoError(t, err)
				got = append(got, fmt.Sprintf("%s=%s@%d", c.Key, c.Value, c.Version))
			}
			if !slices.Equal(got, want[1:3]) {
				t.Errorf("ScanVersioned = %q, want %q", got, want[1:3])
			}
		}
	})
}

func TestVersionsOfReleasedSnapshot(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx := clustertest.Context(t)
		snapshot, err := db.GetSnapshot()
		require.NoError(t, err)
		snapshot.Release()
		var errs [3]error
		_, errs[0] = snapshot.Version()
		_, _, errs[1] = snapshot.GetVersioned(ctx, []byte("k"))
		for _, err := range snapshot.ScanVersioned(ctx, nil) {
			errs[2] = err
		}
		for i, err := range errs {
			if err != leveldb.ErrSnapshotReleased {
				t.Errorf("call %d returned %v, want leveldb.ErrSnapshotReleased", i, err)
			}
		}
	})
}
