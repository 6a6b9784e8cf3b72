package link_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// metadata returns the keys with a prefix that links have stored in a cluster.
func metadata(t *testing.T, db *skiff.DB, prefix string) (keys []string) {
	t.Helper()
	for key := range contentOf(t, db.Extension("link")) {
		if strings.HasPrefix(key, prefix) {
			keys = append(keys, key)
		}
	}
	return keys
}

// putOffer stores an offer for the key "k", with the dot (X, 5).
func putOffer(t *testing.T, db *skiff.DB, value []byte) {
	t.Helper()
	encoded, err := json.Marshal(map[string]any{"Writes": map[string]int{"X": 5}, "Value": value})
	require.NoError(t, err)
	put(t, db.Extension("link"), "offer/k=k", string(encoded))
}

func TestAddTakesOffer(t *testing.T) {
	offered := []byte("\x00skiff/link: counter\x00" + `{"Added":{"X.1":100}}`)
	for name, c := range map[string]struct {
		absent bool
		record string
		offer  []byte
		want   int64
	}{
		"no record":          {offer: offered, want: 102},
		"older record":       {record: `{"Writes":{"X":4}}`, offer: offered, want: 102},
		"record includes it": {record: `{"Writes":{"X":5}}`, offer: offered, want: 2},
		"absent key":         {absent: true, offer: offered, want: 1},
		"offer of a set":     {offer: []byte("\x00skiff/link: set\x00{}"), want: 2},
		"malformed counter":  {offer: []byte("\x00skiff/link: counter\x00{"), want: 2},
	} {
		t.Run(name, func(t *testing.T) {
			clusters(t, 1, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
				db := dbs[0]
				if !c.absent {
					add(t, db, "k", 1)
				}
				if c.record != "" {
					put(t, db.Extension("link"), "record/k=k", c.record)
				}
				putOffer(t, db, c.offer)

				add(t, db, "k", 1)
				if sum, offers := sumOf(t, db, "k"), metadata(t, db, "offer/"); sum != c.want ||
					(len(offers) == 1) != c.absent {
					t.Errorf("the sum is %d, want %d; the offers are %q", sum, c.want, offers)
				}
			})
		})
	}
}

// The caller's change follows the offer, so it can remove an offered element.
func TestRemoveFromTakesOffer(t *testing.T) {
	clusters(t, 1, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		db := dbs[0]
		require.NoError(t, link.AddTo(ctx, db, []byte("other"), "x", "y"))
		require.NoError(t, link.AddTo(ctx, db, []byte("k"), "a"))

		putOffer(t, db, value(t, db, "other"))
		require.NoError(t, link.RemoveFrom(ctx, db, []byte("k"), "x"))
		if got, err := link.Elements(value(t, db, "k")); err != nil || fmt.Sprint(got) != "[a y]" {
			t.Errorf("the set has %q, %v, want '[a y]'", got, err)
		}
	})
}

// An offer that would make the value too large does not fail the caller's write.
func TestOversizedOfferIsSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.MaxValueSize = 1000
		})).Client()
		require.NoError(t, link.AddTo(t.Context(), db, []byte("other"), strings.Repeat("x", 500)))
		require.NoError(t, link.AddTo(t.Context(), db, []byte("k"), strings.Repeat("y", 500)))
		putOffer(t, db, value(t, db, "other"))
		require.NoError(t, link.AddTo(t.Context(), db, []byte("k"), "z"))
	})
}

// A caller without the admin permission skips offers. Its hot set waits, and nothing is lost.
func TestHotSetWithoutPermissionForOffers(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		all := clustertest.Prefixes("")
		c, _ := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"app": {Read: all, Write: all}})
		a, b, k := skifftest.New(t, 1).Client(), c.Node(0).DB(), []byte("k")
		require.NoError(t, link.Sync(t.Context(), a, b, link.Options{}))

		require.NoError(t, link.AddTo(t.Context(), a, k, "from a"))
		pause := keepWriting(t, time.Second/20, func(int) {
			require.NoError(t, link.AddTo(t.Context(), b.As("app"), k, "from b"))
		})
		defer pause()
		stop := runLink(t, a, b, link.Options{
			Resolve: func(ctx context.Context, c link.Conflict) (link.Version, error) {
				time.Sleep(2 * wanDelay)
				return link.Sets(ctx, c)
			},
		})

		time.Sleep(3 * time.Second)
		if s, offers := stop(), metadata(t, b, "offer/"); s.A.Waiting != 1 || len(offers) != 1 {
			t.Errorf("the status is %+v, and the offers are %q, want one waiting key and one offer", s.A, offers)
		}

		pause()
		syncAll(t, t.Context(), []*skiff.DB{a, b}, link.Options{Resolve: link.Sets})
		if got, err := link.Elements(value(t, b, "k")); err != nil || len(got) != 2 {
			t.Errorf("the set has %q, %v, want exactly 2", got, err)
		}
	})
}

// A link that merges the offered state itself deletes the offer.
func TestLinkDeletesItsOffer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := skifftest.New(t, 1).DB(0), remoteCluster(t, wanDelay)
		add(t, b.DB(0), "k", 1)
		add(t, a, "k", million)
		counter := string(value(t, b.DB(0), "k"))

		pause := keepWriting(t, time.Second/20, func(int) { put(t, b.DB(0), "k", counter) })
		defer runLink(t, a, b.Client(), link.Options{Accept: true, Resolve: link.Counters})()
		time.Sleep(6 * time.Second)
		before := metadata(t, b.DB(0), "offer/")

		pause()
		time.Sleep(5 * time.Second)
		if after, sum := metadata(t, b.DB(0), "offer/"), sumOf(t, b.DB(0), "k"); len(before) != 1 ||
			len(after) != 0 || sum != million+1 {
			t.Errorf("the offers were %q and are %q; the sum is %d, want one offer, then none, and the sum %d",
				before, after, sum, million+1)
		}
	})
}

// Only a resolver that merges counters makes offers. Otherwise Add would overrule it.
func TestNoOfferWithOtherResolver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := skifftest.New(t, 1).DB(0), remoteCluster(t, wanDelay)
		add(t, a, "k", million)
		keepWriting(t, time.Second/20, func(int) { add(t, b.DB(0), "k", 1) })

		runFor(t, 5*time.Second, a, b.Client(), link.Options{
			Accept: true,
			Resolve: func(_ context.Context, c link.Conflict) (link.Version, error) {
				if sum, _ := link.Sum(c.A.Value); sum >= million {
					return c.A, nil
				}
				return c.B, nil
			},
		})

		if sum := sumOf(t, b.DB(0), "k"); sum >= million {
			t.Errorf("b has merged the counters: %d, want less than %d", sum, million)
		}
	})
}

func TestOfferIsDeleted(t *testing.T) {
	testmode.OnlyFull(t)
	for name, remove := range map[string]func(ctx context.Context, db *skiff.DB) error{
		"with the tombstone": func(ctx context.Context, db *skiff.DB) error {
			return link.CleanTombstones(ctx, db, link.Options{})
		},
		"by Detach": func(ctx context.Context, db *skiff.DB) error {
			_, err := link.Detach(ctx, db)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
				add(t, dbs[0], "k", 1)
				syncAll(t, ctx, dbs, link.Options{})
				putOffer(t, dbs[0], value(t, dbs[0], "k"))

				require.NoError(t, dbs[0].Delete([]byte("k"), nil))
				syncAll(t, ctx, dbs, link.Options{})
				require.NoError(t, remove(ctx, dbs[0]))

				if offers := metadata(t, dbs[0], "offer/"); len(offers) != 0 {
					t.Errorf("got offers %q, want none", offers)
				}
			})
		})
	}
}
