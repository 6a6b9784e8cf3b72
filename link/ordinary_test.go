package link_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// A site learns of a deletion only by a comparison, and then meets a site that still has the key.
// No cluster is rolled back, so the link needs nobody's help.
func TestDeletionPassesASiteThatWasOffline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := link.Options{Prefix: []byte("k")}
		a, b, c := withShortHistory(t).Client(), withShortHistory(t).Client(), withShortHistory(t).Client()
		syncPairs(t, o, a, b, a, c, b, c)

		put(t, a, "k", "1")
		syncPairs(t, o, a, b)
		require.NoError(t, a.Delete([]byte("k"), nil))
		loseHistory(t, a)
		syncPairs(t, o, a, c, b, c)
		if got := contentOf(t, b)["k"]; got != "" {
			t.Errorf("the deleted key is %q", got)
		}
	})
}

// A clock is wrong for a moment. A key that is created again still follows its own site's deletion.
func TestRecreatedKeyFollowsALaterTombstone(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		site, o := skifftest.New(t, 1), link.Options{}
		a, b := site.Client(), skifftest.New(t, 1).Client()
		stop := runLink(t, a, b, o)
		time.Sleep(time.Second)
		site.SetClock(0, time.Hour)
		time.Sleep(62 * time.Second) // until the leader has read it
		put(t, a, "k", "1")
		time.Sleep(time.Second)
		require.NoError(t, a.Delete([]byte("k"), nil))
		time.Sleep(time.Second)
		stop()

		syncPairs(t, o, a, b, a, b, a, b)
		require.NoError(t, link.CleanTombstones(t.Context(), a, link.Options{KeepDeletions: time.Hour}))
		put(t, a, "k", "2")
		syncPairs(t, o, a, b)
		wantContent(t, []*skiff.DB{a, b}, map[string]string{"k": "2"})
	})
}

// The documented steps for a restored site, after the partner has worked off a queue.
func TestRenewAfterManyDeletions(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		restored, o := skifftest.New(t, 1), link.Options{}
		a, b := restored.Client(), skifftest.New(t, 1).Client()
		for i := range 50 {
			put(t, a, fmt.Sprint("job/", i), "1")
		}
		syncPairs(t, o, a, b)
		restored.CopyDisk(0)
		for i := range 50 {
			require.NoError(t, b.Delete(fmt.Append(nil, "job/", i), nil))
		}
		runFor(t, 3*time.Minute, a, b, o)

		rollBack(restored)
		require.NoError(t, link.Renew(t.Context(), a))
		syncPairs(t, o, a, b)
		wantContent(t, []*skiff.DB{a, b}, map[string]string{})
	})
}
