package table_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// Each site of a link, and a mirror, has its own indexes. No records travel, even with all keys.
func TestIndexesOfLinksAndMirrors(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx := t.Context()
		a, b, replica := skifftest.New(t, 1).DB(0), skifftest.New(t, 1).DB(0), skifftest.New(t, 1).DB(0)
		inA, inB := accounts(a), accounts(b)
		openBoth(t, inA)
		byNameInB := must(table.OpenUnique(ctx, inB, "name", nameOf))(t)
		require.NoError(t, errors.Join(inA.Put(ctx, 1, account{Name: "ada"}), inA.Put(ctx, 2, account{Name: "bob"}),
			inB.Put(ctx, 3, account{Name: "bob"})))

		require.NoError(t, link.Sync(ctx, a, b, link.Options{Prefix: []byte("member/"), Accept: true}))
		equal(t, "definitions in B", strings.Count(indexRecords(t, b), "d"), 1)
		equal(t, "linked row", must(byNameInB.Get(ctx, "ada"))(t).Key, 1)
		wantDuplicate(t, errorOf(byNameInB.Get(ctx, "bob")), "bob", 2, 3)
		require.NoError(t, inA.Delete(ctx, 3))

		copyAll := func() {
			require.NoError(t, mirror.Run(ctx, a, mirror.Cluster(replica), mirror.Options{Once: true}))
		}
		copyAll()
		equal(t, "records in the mirror", indexRecords(t, replica), "")
		byNameInCopy := must(table.OpenUnique(ctx, accounts(replica), "name", nameOf))(t)
		require.NoError(t, inA.Put(ctx, 2, account{Name: "cy"}))
		copyAll()
		equal(t, "mirrored rows", hitKeys(t, byNameInCopy.Scan(ctx, table.Range[string]{})), []int{1, 2})
		wantError(t, errorOf(byNameInCopy.Get(ctx, "bob")), skiff.ErrNotFound)
	})
}

func TestScansAndWatchesSeeNoIndexRecords(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), accounts(db)
		start := must(db.PutIfAbsent(ctx, []byte("start"), nil))(t)
		openBoth(t, rows)
		require.NoError(t, rows.Put(ctx, 1, account{Name: "ada", Tags: []string{"t"}}))
		require.NoError(t, db.Delete([]byte("start"), nil))

		key := string(must(rows.Key(1))(t))
		clustertest.WantPairs(t, db, nil, key+`={"Name":"ada","Tags":["t"]}`)
		var changed []string
		for commit, err := range db.Watch(ctx, nil, skiff.AfterVersion(start)) {
			require.NoError(t, err)
			for _, change := range commit.Changes {
				changed = append(changed, string(change.Key))
			}
			if slices.Contains(changed, "start") {
				break
			}
		}
		equal(t, "watched keys", changed, []string{key, "start"})
	})
}

func TestIndexPermissions(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, db := t.Context(), skifftest.New(t, 1, skifftest.WithTLS()).DB(0)
		byName, byTag := openBoth(t, lastingAccounts(db))
		whole, oneRow := [][]byte{[]byte("member/")}, [][]byte{must(lastingAccounts(db).Key(0))(t)}

		for i, test := range []struct {
			role                  string
			rights                skiff.Rights
			opens, reads, inserts bool
		}{
			{"app", skiff.Rights{Read: whole, Write: whole}, true, true, true},
			{"reader", skiff.Rights{Read: whole}, true, true, false},
			{"writer", skiff.Rights{Write: whole}, true, false, true},
			{"creator", skiff.Rights{Create: whole}, true, false, true},
			{"tenant", skiff.Rights{Read: oneRow, Write: oneRow}, false, false, false},
		} {
			require.NoError(t, db.Cluster().Grant(ctx, test.role, test.rights))
			allowed := func(what string, err error, want bool) {
				t.Helper()
				if (err == nil) != want || err != nil && !errors.Is(err, skiff.ErrDenied) {
					t.Errorf("%s as %s: got %v, want success: %t", what, test.role, err, want)
				}
			}

			role := db.As(test.role)
			rows := lastingAccounts(role)
			index, err := table.OpenIndex(ctx, rows, "tag", tagsOf)
			allowed("open", err, test.opens)
			allowed("insert", rows.Insert(ctx, i+1, account{Tags: []string{test.role}}), test.inserts)
			if index != nil {
				allowed("count", errorOf(index.Count(ctx, table.Range[string]{})), test.reads)
			}
			allowed("open the unique index", errorOf(table.OpenUnique(ctx, rows, "name", nameOf)), test.reads)
			allowed("build", errorOf(table.OpenIndex(ctx, rows, "own", tagsOf)), test.role == "app")

			id := indexing.Index{Prefix: "member/", Name: "tag"}
			entries := util.BytesPrefix(id.Key(indexing.KindEntry, ""))
			it := role.Extension(keyspace.IndexExtension).NewKeyIterator(entries, nil)
			it.Next()
			allowed("list the entries", it.Error(), test.reads)
			it.Release()

			if test.role == "app" {
				require.NoError(t, table.DropIndex(ctx, rows, "own"))
			} else {
				allowed("drop", table.DropIndex(ctx, rows, "tag"), false)
			}
		}
		equal(t, "entries of the inserts", strings.Count(indexRecords(t, db), "e"), 3)
		equal(t, "rows", hitKeys(t, byTag.Scan(ctx, table.Range[string]{})), []int{1, 4, 3})

		// A role that cannot check a unique key writes only without the index. One that cannot repair
		// the index reads it anyway.
		if err := lastingAccounts(db.As("tenant")).Put(ctx, 0, account{Name: "ada"}); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("got %v, want ErrDenied", err)
		}
		require.NoError(t, olderAccounts(db.As("tenant")).Put(ctx, 0, account{Name: "ada"}))
		readOnly := must(table.OpenUnique(ctx, lastingAccounts(db.As("reader")), "name", nameOf))(t)
		equal(t, "row for the reader", must(readOnly.Get(ctx, "ada"))(t).Key, 0)
		time.Sleep(time.Second)
		equal(t, "row", must(byName.Get(ctx, "ada"))(t).Key, 0)

		_, err := table.OpenIndex(ctx, lastingAccounts(db.As("reader")), "new", tagsOf)
		if advice := `--read "member/" --write "member/"`; err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("got %v, want a denial with %s", err, advice)
		}
	})
}

// Writes with declarations keep the condition and the TTL of their handle.
func TestIndexedWritesHonorTheirHandle(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		openBoth(t, rows)
		for _, u := range []account{{Name: "checked"}, {Tags: []string{"unchecked"}}} {
			for _, write := range []func(*accountTable) error{
				func(rows *accountTable) error { return rows.Put(ctx, 0, u) },
				func(rows *accountTable) error { return rows.Insert(ctx, 0, u) },
				func(rows *accountTable) error { return errorOf(rows.PutAll(ctx, slices.All([]account{u}))) },
			} {
				fenced := rows.WithDB(db.While(skiff.IfPresent([]byte("absent"))))
				wantError(t, write(fenced), skiff.ErrConditionEnded, skiff.ErrRejected)

				require.NoError(t, write(rows.WithDB(db.WithTTL(time.Second))))
				time.Sleep(3 * time.Second)
				equal(t, "records after the TTL", indexRecords(t, db), "dd")
			}
		}
	})
}
