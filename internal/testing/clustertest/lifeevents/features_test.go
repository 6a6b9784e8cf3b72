package lifeevents_test

import (
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cache"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/table"
)

// feature sets a feature up in the original, calls takeCopy, and writes on. It returns the function
// that observes the subject after the event.
type feature func(*world) (observe func() outcome)

// features has the rows of the table, by their first cells.
var features = map[string]feature{
	"keys":             keys,
	"versions":         versions,
	"TTLs":             ttls,
	"fencing tokens":   fencingTokens,
	"roles and tokens": roles,
	"cursors":          cursors,
	"caches":           caches,
	"indexes":          indexes,
	"links":            links,
	"mirrors":          mirrors,
	"outboxes":         outboxes,
	"backups":          backups,
	"queues":           queues,
	"the drop-in":      dropIn,
}

// get returns a key's value, or "" if it is absent.
func get(w *world, db *skiff.DB, key string) string {
	value, err := db.Get([]byte(key), nil)
	if !errors.Is(err, skiff.ErrNotFound) {
		require.NoError(w, err)
	}
	return string(value)
}

func wantEqual[T comparable](w *world, what string, got, want T) {
	w.Helper()
	if got != want {
		w.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// writeAcrossCopy sets the key "k" to "copy" before the copy, and to "later" after it.
func writeAcrossCopy(w *world) {
	clustertest.MustPut(w, w.original.db(), "k", "copy")
	w.takeCopy()
	writeLater(w)
}

// writeLater sets the key "k" to "later". It takes more versions than the start of a cluster does.
func writeLater(w *world) {
	for range 50 {
		clustertest.MustPut(w, w.original.db(), "k", "later")
	}
}

// outcomeOfValue returns the outcome that the value of "k" shows.
func outcomeOfValue(w *world, value string) outcome {
	if value != "copy" && value != "later" {
		w.Fatalf("got the value %q, want that of the copy or the later one", value)
	}
	return continuesIf(value == "later")
}

func keys(w *world) func() outcome {
	writeAcrossCopy(w)
	return func() outcome { return outcomeOfValue(w, get(w, w.subject.db(), "k")) }
}

// Versions continue if none is issued twice.
func versions(w *world) func() outcome {
	next := func(c *cluster, key string) uint64 {
		version, err := c.db().PutIfAbsent(w.Context(), []byte(key), nil)
		require.NoError(w, err)
		return version
	}

	writeAcrossCopy(w)
	last := next(w.original, "before")
	return func() outcome { return continuesIf(next(w.subject, "after") > last) }
}

// TTLs continue if a key that has expired since the copy stays expired, and each other key ends on
// time.
func ttls(w *world) func() outcome {
	const day = 24 * time.Hour
	db, began := w.original.db(), time.Now()
	lifetimes := map[string]time.Duration{"token": 10 * time.Second, "session": day, "license": 30 * day}
	for key, ttl := range lifetimes {
		clustertest.MustPut(w, db.WithTTL(ttl), key, "v")
	}
	w.takeCopy()
	time.Sleep(15 * time.Second)

	return func() outcome {
		time.Sleep(time.Second) // the first leader deletes the overdue keys
		for key, ttl := range lifetimes {
			exists, overdue := get(w, w.subject.db(), key) != "", time.Since(began) > ttl
			if exists && overdue {
				return returns
			}
			if !exists && !overdue {
				w.Errorf("%s has expired early", key)
			}
		}
		return continues
	}
}

// Fencing tokens continue if each is greater than all earlier ones.
func fencingTokens(w *world) func() outcome {
	next := func(c *cluster) uint64 {
		l, err := lock.Take(clustertest.Context(w), c.db(), "job", lock.Options{})
		require.NoError(w, err)
		require.NoError(w, l.Close(w.Context()))
		return l.Token()
	}

	next(w.original)
	writeAcrossCopy(w)
	last := next(w.original)
	return func() outcome { return continuesIf(next(w.subject) > last) }
}

// Roles continue if a token works, and a permission that was revoked since the copy stays revoked.
func roles(w *world) func() outcome {
	ctx, admin := w.Context(), w.original.db().Cluster()
	require.NoError(w, admin.Grant(ctx, "shop", skiff.Rights{Read: clustertest.Prefixes("kept/", "revoked/")}))
	token, err := admin.NewToken(ctx, "shop")
	require.NoError(w, err)

	w.takeCopy()
	admin = w.original.db().Cluster()
	require.NoError(w, admin.Revoke(ctx, "shop", skiff.Rights{Read: clustertest.Prefixes("revoked/")}))

	return func() outcome {
		shop, err := w.dial(w.subject.addresses, token)
		if err != nil {
			return stops(err)
		}
		defer func() { require.NoError(w, shop.Close()) }()

		get(w, shop, "kept/1")
		_, err = shop.Has([]byte("revoked/1"), nil)
		return continuesIf(errors.Is(err, skiff.ErrDenied))
	}
}

// A cursor continues if a watch resumes from it, with the next write.
func cursors(w *world) func() outcome {
	writeAcrossCopy(w)
	var cursor skiff.Cursor
	for c, err := range w.original.db().Watch(w.Context(), nil, skiff.WithState()) {
		require.NoError(w, err)
		if cursor = c.Cursor; cursor != "" {
			break
		}
	}

	return func() outcome {
		db := w.subject.db()
		clustertest.MustPut(w, db, "k", "next")
		for c, err := range db.Watch(clustertest.Context(w), nil, skiff.After(cursor)) {
			if err != nil {
				return stops(err)
			}
			if len(c.Changes) > 0 {
				wantEqual(w, "the first change", string(c.Changes[0].Value), "next")
				break
			}
		}
		return continues
	}
}

// A cache is open during the event, on a client that knows the old and the new addresses. It follows
// the original while that runs.
func caches(w *world) func() outcome {
	w.downtime = time.Hour // the client's retries of a week would take minutes
	writeAcrossCopy(w)
	db, err := w.dial(slices.Concat(w.original.addresses, elsewhere(3)), "")
	require.NoError(w, err)
	c, err := cache.Open(w.Context(), db, util.BytesPrefix([]byte("k")))
	require.NoError(w, err)
	w.Cleanup(func() {
		c.Close()
		require.NoError(w, db.Close())
	})

	return func() outcome {
		serving := w.subject
		if w.original.isRunning() {
			serving = w.original
		}
		clustertest.MustPut(w, serving.db(), "k/next", "v")
		time.Sleep(settle)

		if _, follows := c.Get("k/next"); !follows {
			wantEqual(w, "the cache admits that it is stale", time.Since(c.Status().Current) >= settle, true)
			_, err := db.Has([]byte("k"), nil)
			return stops(err)
		}
		value, _ := c.Get("k")
		return outcomeOfValue(w, value)
	}
}

// An index must match its table in any case. It continues if it refuses a duplicate of a later row.
func indexes(w *world) func() outcome {
	ctx := w.Context()
	open := func(c *cluster) (*table.Table[int, string], *table.Index[string, int, string]) {
		users := table.New[int, string](c.db(), "users/")
		emails, err := table.OpenUnique(ctx, users, "email", func(_ int, email string) []string { return []string{email} })
		require.NoError(w, err)
		return users, emails
	}

	users, _ := open(w.original)
	require.NoError(w, users.Put(ctx, 1, "copy@example.com"))
	w.takeCopy()
	users, _ = open(w.original)
	require.NoError(w, users.Put(ctx, 2, "later@example.com"))

	return func() outcome {
		users, emails := open(w.subject)
		require.NoError(w, emails.Verify(ctx))
		isDuplicate := func(email string) bool {
			_, found := errors.AsType[*table.DuplicateError](users.Put(ctx, 3, email))
			return found
		}

		wantEqual(w, "the index refuses a duplicate of a row in the copy", isDuplicate("copy@example.com"), true)
		return continuesIf(isDuplicate("later@example.com"))
	}
}
