package link_test

import (
	"context"
	"errors"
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

func paris() link.Partner { return link.Partner{Name: "paris", Nodes: []string{"127.0.0.1:1"}} }

func addAndSync(t *testing.T, db, there *skiff.DB, p link.Partner) error {
	t.Helper()
	require.NoError(t, link.SetPartner(t.Context(), db, p))
	return link.SyncPartner(t.Context(), db, there, p)
}

func wantPlanError(t *testing.T, err error) {
	t.Helper()
	if _, ok := errors.AsType[*link.PlanError](err); !ok {
		t.Fatalf("got %v, want a PlanError", err)
	}
}

func TestCleanupAfterRemoveNeedsAccept(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, tc := range []struct {
		name, prefix            string
		byPartner, renew, moved bool
	}{
		{name: "the same partner"},
		{name: "another prefix", prefix: "k"},
		{name: "the partner adds the link", byPartner: true},
		{name: "both have new site ids", renew: true},
		{name: "the partner had moved", moved: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
				a, b, p := dbs[0], dbs[1], paris()
				put(t, b, "k", "1")
				require.NoError(t, addAndSync(t, a, b, p))
				if tc.moved {
					p.Nodes = []string{"127.0.0.1:2"}
					require.NoError(t, link.SetPartner(ctx, a, p))
				}
				require.NoError(t, link.RemovePartner(ctx, a, p.Name))
				require.NoError(t, a.Delete([]byte("k"), nil))

				here, there := a, b
				if tc.byPartner {
					here, there = b, a
				}
				if tc.renew {
					require.NoError(t, errors.Join(link.Renew(ctx, a), link.Renew(ctx, b)))
				}
				p.Prefix = []byte(tc.prefix)
				wantPlanError(t, addAndSync(t, here, there, p))
				wantPlanError(t, link.SyncPartner(ctx, here, there, p))
				wantContent(t, []*skiff.DB{b}, map[string]string{"k": "1"})

				p.Accept = true
				require.NoError(t, addAndSync(t, here, there, p))
				wantContent(t, dbs, map[string]string{})
			})
		})
	}
}

func TestAddingAgainIsCheckedOnce(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		a, b, p := dbs[0], dbs[1], paris()
		put(t, b, "k", "1")
		require.NoError(t, addAndSync(t, a, b, p))
		require.NoError(t, link.RemovePartner(ctx, a, p.Name))

		put(t, a, "k", "2")
		wantPlanError(t, addAndSync(t, a, b, p))
		put(t, b, "k", "2")
		put(t, a, "new", "1")
		require.NoError(t, link.SyncPartner(ctx, a, b, p))

		require.NoError(t, a.Delete([]byte("k"), nil))
		require.NoError(t, link.Sync(ctx, a, b, link.Options{}))
		wantContent(t, dbs, map[string]string{"new": "1"})
	})
}

// The leader lists its partners only once a second, but a script's cleanup follows the removal at once.
func TestRemovedLinkCarriesNoDeletion(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		here, there := skifftest.New(t, 1), skifftest.New(t, 1)
		db, p := here.Client(), link.Partner{Name: "paris", Nodes: []string{there.Address(0)}}
		put(t, there.Client(), "k", "1")
		require.NoError(t, link.SetPartner(t.Context(), db, p))
		defer serve(t, here, there)()
		time.Sleep(time.Minute + time.Second/2)
		wantContent(t, []*skiff.DB{db}, map[string]string{"k": "1"})

		require.NoError(t, link.RemovePartner(t.Context(), db, p.Name))
		require.NoError(t, db.Delete([]byte("k"), nil))
		require.NoError(t, link.SetPartner(t.Context(), db, p))
		time.Sleep(time.Minute)
		wantContent(t, []*skiff.DB{there.Client()}, map[string]string{"k": "1"})
	})
}

func TestSyncPartnerIgnoresAnOutdatedAccept(t *testing.T) {
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		db, first, fresh, outdated := dbs[0], dbs[1], dbs[2], paris()
		outdated.Accept = true
		writeSettings(t, db, "tuned")
		require.NoError(t, addAndSync(t, db, first, outdated))
		writeSettings(t, fresh, "default")

		require.NoError(t, link.RemovePartner(ctx, db, outdated.Name))
		if err := link.SyncPartner(ctx, db, fresh, outdated); !errors.Is(err, link.ErrNoPartner) {
			t.Errorf("after the removal: got %v, want ErrNoPartner", err)
		}

		require.NoError(t, link.SetPartner(ctx, db, paris()))
		wantPlanError(t, link.SyncPartner(ctx, db, fresh, outdated))
		wantTuned(t, db)
	})
}

// A sync that is canceled has used its Accept too.
func TestCanceledSyncRemembersThePartner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db, slow, fresh := skifftest.New(t, 1).Client(), skifftest.New(t, 1), skifftest.New(t, 1).Client()
		slow.SetLinks(skifftest.Link{Delay: 50 * time.Millisecond})
		p := paris()
		p.Accept = true
		require.NoError(t, link.SetPartner(t.Context(), db, p))
		writeSettings(t, db, "tuned")

		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			defer cancel()
			for commit := range slow.DB(0).Watch(ctx, nil) {
				if len(commit.Changes) > 0 {
					return
				}
			}
		}()
		if err := link.SyncPartner(ctx, db, slow.Client(), p); !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v, want context.Canceled", err)
		}

		writeSettings(t, fresh, "default")
		if err := link.SyncPartner(t.Context(), db, fresh, p); !errors.Is(err, link.ErrStranger) {
			t.Errorf("got %v, want ErrStranger", err)
		}
		wantTuned(t, db)
	})
}

func TestDetachWithdrawsAccept(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		restored, partner, p := dbs[0], dbs[1], paris()
		p.Accept, p.Paused = true, true
		require.NoError(t, addAndSync(t, restored, partner, p))
		_, err := link.Detach(ctx, restored)
		require.NoError(t, err)

		writeSettings(t, partner, "tuned")
		writeSettings(t, restored, "trial")
		if err := link.SyncPartner(ctx, restored, partner, p); !errors.Is(err, link.ErrPaused) {
			t.Errorf("before the resume: got %v, want ErrPaused", err)
		}

		resume(t, restored)
		wantPlanError(t, link.SyncPartner(ctx, restored, partner, p))
		wantTuned(t, partner)
		require.NoError(t, addAndSync(t, restored, partner, p))
	})
}

func TestDefaultResolverMergesCountersAndSets(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		syncPairs(t, link.Options{}, dbs...)
		for i, db := range dbs {
			_, err := link.Add(ctx, db, []byte("stock"), 5)
			require.NoError(t, errors.Join(err, link.AddTo(ctx, db, []byte("tags"), fmt.Sprint(i))))
		}
		syncPairs(t, link.Options{}, dbs...)

		for _, db := range dbs {
			if sum, err := link.Sum(value(t, db, "stock")); err != nil || sum != 10 {
				t.Errorf("the sum is %d, %v, want 10", sum, err)
			}
			if tags, err := link.Elements(value(t, db, "tags")); err != nil || len(tags) != 2 {
				t.Errorf("the elements are %q, %v, want 0 and 1", tags, err)
			}
		}
	})
}

// A new prefix ends the link of the old one, as a removal does.
func TestCleanupUnderAFormerPrefixNeedsAccept(t *testing.T) {
	clusters(t, 2, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
		here, there, p := dbs[0], dbs[1], paris()
		put(t, there, "a/1", "1")
		for _, prefix := range []string{"a/", "b/"} {
			p.Prefix = []byte(prefix)
			require.NoError(t, addAndSync(t, here, there, p))
		}
		require.NoError(t, here.Delete([]byte("a/1"), nil))

		p.Prefix = []byte("a/")
		wantPlanError(t, addAndSync(t, here, there, p))
		wantContent(t, dbs[1:], pairs{"a/1": "1"})
	})
}

func TestPauseWithANewPrefixEndsTheLinkToo(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		here, there, p := dbs[0], dbs[1], paris()
		put(t, there, "a/1", "1")
		p.Prefix = []byte("a/")
		require.NoError(t, addAndSync(t, here, there, p))

		p.Prefix, p.Paused = []byte("b/"), true
		require.NoError(t, link.SetPartner(ctx, here, p))
		require.NoError(t, here.Delete([]byte("a/1"), nil))

		p.Prefix, p.Paused = []byte("a/"), false
		wantPlanError(t, addAndSync(t, here, there, p))
		wantContent(t, dbs[1:], pairs{"a/1": "1"})
	})
}

// 0.19.0 removed a link by deleting its partner and its status.
func TestCleanupAfterAnUnmarkedRemovalNeedsAccept(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		here, there, p := dbs[0], dbs[1], paris()
		put(t, there, "k", "1")
		require.NoError(t, addAndSync(t, here, there, p))
		for _, key := range []string{"partner/paris", "status/paris"} {
			require.NoError(t, here.Extension("link").Delete([]byte(key), nil))
		}
		require.NoError(t, here.Delete([]byte("k"), nil))

		wantPlanError(t, addAndSync(t, here, there, p))
		wantPlanError(t, addAndSync(t, there, here, p))
		require.NoError(t, link.Renew(ctx, here))
		wantPlanError(t, link.SyncPartner(ctx, here, there, p))
		wantContent(t, dbs[1:], pairs{"k": "1"})

		p.Accept = true
		require.NoError(t, addAndSync(t, here, there, p))
		wantContent(t, dbs, pairs{})
	})
}

func TestContinuedLinkNeedsNoAccept(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		partner   link.Partner
		byPartner bool
	}{
		"other addresses":         {partner: link.Partner{Name: "paris", Nodes: []string{"127.0.0.1:2"}}},
		"a second name":           {partner: link.Partner{Name: "france", Nodes: paris().Nodes}},
		"the partner adds it too": {partner: paris(), byPartner: true},
	} {
		t.Run(name, func(t *testing.T) {
			clusters(t, 2, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
				here, there := dbs[0], dbs[1]
				put(t, there, "k", "1")
				require.NoError(t, addAndSync(t, here, there, paris()))
				require.NoError(t, here.Delete([]byte("k"), nil))

				if test.byPartner {
					here, there = there, here
				}
				require.NoError(t, addAndSync(t, here, there, test.partner))
				wantContent(t, dbs, pairs{})
			})
		})
	}
}
