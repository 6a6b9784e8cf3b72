package root_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cache"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/web"
)

// tenant is a client with the role "app", in a cluster that has keys before, in and after app/.
type tenant struct {
	t       *testing.T
	cluster *skifftest.Cluster
	db      *skiff.DB
	results []string
}

func newTenant(t *testing.T, prefix string) *tenant {
	c := skifftest.New(t, 1, skifftest.WithTLS())
	for _, key := range []string{"app", "app.", "app/\xff", "app0", "other/1"} {
		clustertest.MustPut(t, c.DB(0), key, "v")
	}
	for i := range 40 { // several pages
		clustertest.MustPut(t, c.DB(0), fmt.Sprintf("app/%c/%02d", 'a'+i%3, i), strings.Repeat("v", 1000))
	}
	own := clustertest.Prefixes(prefix)
	require.NoError(t, c.DB(0).Cluster().Grant(t.Context(), "app", skiff.Rights{Read: own, Write: own}))
	require.NoError(t, c.DB(0).Cluster().Grant(t.Context(), "root", skiff.Rights{Administer: true}))
	db, err := skiff.Dial(t.Context(), []string{c.Address(0)}, skiff.DialOptions{Transport: c.Transport("app"), TLS: c.TLS("app")})
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return &tenant{t: t, cluster: c, db: db}
}

func (a *tenant) note(what string, results ...any) {
	a.results = append(a.results, what+": "+fmt.Sprintln(results...))
}

func (a *tenant) run(stdin string, args ...string) string {
	var out strings.Builder
	e := &cli.Env{
		Stdin:  strings.NewReader(stdin),
		Stdout: &out,
		Stderr: &out,
		Getenv: func(string) string { return "" },
		Open: func(ctx context.Context, nodes []string, o skiff.DialOptions) (*skiff.DB, func(), error) {
			o.Transport, o.TLS = a.cluster.Transport("app"), a.cluster.TLS("app")
			return cli.Dial(ctx, nodes, o)
		},
	}
	code := root.Run(a.t.Context(), e, append(args, "--node", a.cluster.Address(0)))
	return fmt.Sprint(code, " ", out.String())
}

func (a *tenant) useCommands() {
	for _, line := range []string{
		"put app/k v", "put app/t v --ttl 1h", "put app/n v --if-absent", "get app/k", "has app/none", "cas app/k v w", "append app/log/ v",
		"scan --prefix app/", "scan --prefix app/ --reverse", "scan --prefix app/ --count", "scan --prefix app/ --keys-only --limit 3",
		"scan --prefix app/ --after app/b", "scan --prefix app/ --after app/\xff",
		"scan --prefix app/ --after zzz", "scan --prefix app/ --from a",
		"scan --prefix app/ --from zzz", "scan --prefix app/ --to a",
		"scan --prefix app/ --reverse --after a", "scan --prefix app/ --reverse --after zzz",
		"scan --from app/ --to app0", "sizes app/", "sizes app/a/", "sizes app/none/", "dump app/", "watch app/ --with-state --limit 1",
		"lock app/job --holders", "del app/n --if-present", "del --prefix app/c/",
	} {
		result := a.run("", strings.Fields(line)...)
		a.note(line, result)
		if strings.HasPrefix(result, "2 ") {
			a.t.Errorf("%s: got %s, want no usage error", line, result)
		}
	}
	const records = "app/a/00\told\napp/new\tv\napp/\xfe\tv\n"
	for line, stdin := range map[string]string{
		"batch": "put app/b 1\ndel app/none\n", "txn": "if app/none absent\nput app/x 1\n",
		"load - --format tsv --if-absent": records, "load - --format tsv --ttl 1h": "app/l\tv\n",
	} {
		if got := a.run(stdin, strings.Fields(line)...); !strings.HasPrefix(got, "0 ") {
			a.t.Errorf("%s: got %s, want exit code 0", line, got)
		}
	}
}

func (a *tenant) useHTTP() {
	for _, line := range []string{
		"PUT /kv/app/h?ttl=1h", "GET /kv/app/h", "POST /kv?prefix=app/log/", "DELETE /kv/app/h",
		"POST /txn", "GET /kv?prefix=app/&limit=50",
		"GET /kv?prefix=app/&after=app/b", "GET /kv?prefix=app/&after=app/%ff",
		"GET /kv?prefix=app/&after=zzz", "GET /kv?prefix=app/&after=a",
		"GET /watch?prefix=app/",
	} {
		method, path, _ := strings.Cut(line, " ")
		ctx, cancel := context.WithTimeout(a.t.Context(), time.Second) // ends the watch
		w, body := httptest.NewRecorder(), strings.NewReader(`{"op": "put", "key": "app/h", "value": "v"}`)
		web.Handler(a.db, web.Options{Anonymous: a.db}).ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, body))
		cancel()
		a.note(line, w.Code, strings.Count(w.Body.String(), `"key`))
	}
}

func (a *tenant) useTable() {
	ctx := a.t.Context()
	_, err := a.db.DeleteRange(ctx, util.BytesPrefix([]byte("app/")))
	rows := table.New[string, int](a.db, "app/") // the table is the role's whole prefix

	a.note("write", err, rows.Put(ctx, "a", 1), rows.Insert(ctx, "b", 2), rows.Delete(ctx, "none"))
	a.note("PutAll", fmt.Sprint(rows.PutAll(ctx, func(yield func(string, int) bool) { yield("\xff", 3) })))
	a.note("Update", fmt.Sprint(rows.Update(ctx, "c", func(n int, _ bool) (int, error) { return n + 1, nil })))

	for _, r := range []table.Range[string]{{}, {Reverse: true}, {From: new("\xff\xff")}, {To: new("")}, {From: new("b"), To: new("a")}} {
		for _, after := range []string{"", "b", "\xff", "\xff\xff"} {
			for row, err := range rows.ScanAfter(ctx, after, r) {
				a.note("ScanAfter", row.Key, err)
			}
			a.note("transaction", a.db.Update(ctx, func(tx *skiff.Tx) error {
				for row, err := range rows.WithTx(tx).ScanAfter(after, r) {
					a.note("ScanAfter in a transaction", row.Key, err)
				}
				return rows.WithTx(tx).Put("a", 1)
			}))
		}
		a.note("Count", fmt.Sprint(rows.Count(ctx, r)))
	}

	for change, err := range rows.Watch(ctx, skiff.WithState()) {
		a.note("Watch", change.Kind, err)
		break
	}

	a.note("DeleteRange", fmt.Sprint(rows.DeleteRange(ctx, table.Range[string]{From: new("b")})))
}

func (a *tenant) useCacheAndLocks() {
	ctx := a.t.Context()
	c, err := cache.Open(ctx, a.db, util.BytesPrefix([]byte("app/")))
	require.NoError(a.t, err)
	defer c.Close()
	version, err := a.db.PutIfAbsent(ctx, []byte("app/cached"), nil)
	a.note("cache", err, c.Wait(ctx, version), len(c.All()))

	appLock, err := lock.Take(ctx, a.db, "app/", lock.Options{})
	require.NoError(a.t, err)
	_, err = lock.Try(ctx, a.db, "app/", lock.Options{})
	a.note("lock", err, lock.RemoveWaiters(ctx, a.db, "app/", nil))
	time.AfterFunc(time.Second, func() { _ = appLock.Close(ctx) })
	next, err := lock.Take(ctx, a.db, "app/", lock.Options{})
	require.NoError(a.t, err)
	_, err = a.db.WriteIf(ctx, nil, next.Condition())
	a.note("next holder", err, next.Close(ctx))
}

// Inside its prefix, a role gets the same results as one that may use all keys.
func TestRoleInsideItsPrefix(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	var results [2][]string
	for i, prefix := range []string{"app/", ""} {
		synctest.Test(t, func(t *testing.T) {
			a := newTenant(t, prefix)
			a.useCommands()
			a.useHTTP()
			a.useTable()
			a.useCacheAndLocks()
			results[i] = a.results
		})
	}
	varying := regexp.MustCompile(`app/log/\S+`)
	for i := range min(len(results[0]), len(results[1])) {
		got, want := varying.ReplaceAllString(results[0][i], ""), varying.ReplaceAllString(results[1][i], "")
		if got != want || strings.Contains(got, "denied") {
			t.Errorf("got  %.300q\nwant %.300q", got, want)
		}
	}
}

func TestDeniedLockNamesTheGrant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newTenant(t, "app/")
		const want = `role "app" may not use lock "job"; allow it with 'skiff access grant app --write "job"'`
		for name, acquire := range map[string]func(context.Context, *skiff.DB, string, lock.Options) (*lock.Lock, error){
			"Take": lock.Take,
			"Try":  lock.Try,
		} {
			if _, err := acquire(t.Context(), a.db, "job", lock.Options{}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %s", name, err, want)
			}
		}
	})
}

// The records of a load may span several prefixes of a role.
func TestLoadIfAbsentAcrossPrefixes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newTenant(t, "app/")
		other := clustertest.Prefixes("other/")
		require.NoError(t, a.cluster.DB(0).Cluster().Grant(t.Context(), "app", skiff.Rights{Read: other, Write: other}))
		if got := a.run("app/new\tnew\nother/1\tnew\n", "load", "-", "--format", "tsv", "--if-absent"); !strings.HasPrefix(got, "0 ") {
			t.Fatal(got)
		}
		clustertest.WantValue(t, a.db, "app/new", "new")
		clustertest.WantValue(t, a.db, "other/1", "v")
	})
}
