package root_test

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/outbox"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/web"
)

// Readers that have returned nothing yet start over when they lose their view, but not forever.
func TestReadersStartOverAfterLostView(t *testing.T) {
	t.Parallel()
	var losses atomic.Int64 // how many further reads in a view fail
	lossy := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
		return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
			if (method == protocol.MethodScan || method == protocol.MethodBackup) && losses.Add(-1) >= 0 {
				return nil, protocol.EncodeError(skiff.ErrNotRunning)
			}
			reply, err := serve(ctx, method, payload)
			if err == nil && clustertest.HasFirstRead(method, payload) && losses.Add(-1) >= 0 {
				index := reply[:8]
				return protocol.WithFirstResult(index, nil, skiff.ErrNotRunning), nil
			}
			return reply, err
		}
	})

	addresses := clustertest.FreeAddresses(t, 1)
	clustertest.StartNode(t, lossy, addresses[0], skiff.Options{InMemory: true})
	db, err := skiff.Dial(t.Context(), addresses, skiff.DialOptions{})
	require.NoError(t, err)
	defer db.Close()
	rows := table.New[string, int](db, "rows/")
	require.NoError(t, rows.Put(t.Context(), "k", 7))

	dump := filepath.Join(t.TempDir(), "dump")
	clitest.Write(t, dump, clitest.On(addresses...).OK(t, "dump"))

	command := func(args ...string) func() string {
		return func() string {
			r := clitest.On(addresses...).Run(t, args...)
			return fmt.Sprint(r.Code, " ", r.Stdout)
		}
	}
	load := func() string {
		if losses.Load() == math.MaxInt64 { // load retries until its timeout
			return command("load", "--if-absent", dump, "--timeout=200ms")()
		}
		return command("load", "--if-absent", dump)()
	}

	for name, test := range map[string]struct {
		read func() string
		want string // a regular expression
	}{
		"scan":             {command("scan"), "^0 rows/k\t7\n$"},
		"scan --reverse":   {command("scan", "--reverse"), "^0 rows/k\t7\n$"},
		"scan --count":     {command("scan", "--count"), "^0 1\n$"},
		"dump":             {command("dump"), "(?s)^0 .*rows/k"},
		"load --if-absent": {load, "^0 "},
		"sizes":            {command("sizes"), "^0 "},
		"backup":           {command("backup", filepath.Join(t.TempDir(), "backup")), "^0 "},
		"mirror.List":      {func() string { return fmt.Sprint(mirror.List(t.Context(), db)) }, "<nil>$"},
		"mirror.Statuses":  {func() string { return fmt.Sprint(mirror.Statuses(t.Context(), mirror.Cluster(db))) }, "<nil>$"},
		"outbox.List":      {func() string { return fmt.Sprint(outbox.List(t.Context(), db)) }, "<nil>$"},
		"Table.Count":      {func() string { return fmt.Sprint(rows.Count(t.Context(), table.Range[string]{})) }, "^1 <nil>$"},
		"Table.Scan": {func() (all string) {
			for row, err := range rows.Scan(t.Context(), table.Range[string]{}) {
				all += fmt.Sprint(row.Value, err)
			}
			return all
		}, "^7 <nil>$"},
		"HTTP": {func() string {
			w := httptest.NewRecorder()
			web.Handler(db, web.Options{Anonymous: db}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost/kv?prefix=rows/", nil))
			return fmt.Sprint(w.Code, " ", w.Body)
		}, "^200 .*rows/k.*\n$"},
	} {

		for n, succeeds := range map[int64]bool{2: true, math.MaxInt64: false} {
			losses.Store(n)
			if got := test.read(); regexp.MustCompile(test.want).MatchString(got) != succeeds {
				t.Errorf("%s after %d losses: got %q; want it to match %q: %t", name, n, got, test.want, succeeds)
			}
		}
	}
}
