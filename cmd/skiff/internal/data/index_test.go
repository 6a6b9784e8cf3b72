package data_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/web"
)

type nameIndex = table.Index[string, string, string]

// openNames opens a table whose values are names, with a unique index of them.
func openNames(t *testing.T, db *skiff.DB) (*table.Table[string, string], *nameIndex) {
	t.Helper()
	rows := table.New[string, string](db, "user/")
	byName, err := table.OpenUnique(t.Context(), rows, "name", func(_, name string) []string { return []string{name} })
	require.NoError(t, err)
	return rows, byName
}

// wantNames checks an index's hits, such as "ada=1 bob=2".
func wantNames(t *testing.T, byName *nameIndex, want string) {
	t.Helper()
	var hits []string
	for hit, err := range byName.Scan(t.Context(), table.Range[string]{}) {
		require.NoError(t, err)
		hits = append(hits, hit.By+"="+hit.Key)
	}
	if got := strings.Join(hits, " "); got != want {
		t.Errorf("the index has %q, want %q", got, want)
	}
}

// Neither the command nor the HTTP API knows of indexes, and neither can make one wrong.
func TestWritersWithoutTheIndex(t *testing.T) {
	withUndoSite(t, func(s *undoSite) {
		t, ctx := s.t, s.t.Context()
		run := func(stdin string, args ...string) string {
			t.Helper()
			network := skiff.DialOptions{Transport: s.Transport("cli"), TLS: s.TLS("cli")}
			r := clitest.RunOn(ctx, network, strings.NewReader(stdin), append(args, "--node", s.Address(0))...)
			if r.Code != 0 {
				t.Fatalf("%q: got %+v, want success", args, r)
			}
			return r.Stdout
		}

		rows, byName := openNames(t, s.db)
		require.NoError(t, rows.Put(ctx, "1", "ada"))
		run("", "put", "user/2", `"bob"`)
		run("user/3\t\"cy\"\n", "load", "-", "--format", "tsv")
		wantNames(t, byName, "ada=1 bob=2 cy=3")
		if got := run("", "dump", "--format", "tsv"); strings.Count(got, "\t") != 3 {
			t.Errorf("got the dump %q, want only the three rows", got)
		}

		s.want(0, "", "backup", "")
		mistake := s.write("user/1", `user/2="eve"`)
		wantNames(t, byName, "cy=3 eve=2")
		s.want(0, "", "undo", "--from %d --yes", mistake)
		wantNames(t, byName, "ada=1 bob=2 cy=3")

		api := web.Handler(s.db, web.Options{Anonymous: s.db})
		for method, row := range map[string]string{http.MethodPut: "3", http.MethodDelete: "1"} {
			reply := httptest.NewRecorder()
			api.ServeHTTP(reply, httptest.NewRequestWithContext(ctx, method, "http://localhost/kv/user/"+row,
				strings.NewReader(`"al"`)))
			if reply.Code >= http.StatusMultipleChoices {
				t.Fatalf("%s: got %d %s, want success", method, reply.Code, reply.Body)
			}
		}
		wantNames(t, byName, "al=3 bob=2")
	})
}

func TestSizesShowsIndexes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), skifftest.New(t, 1, skifftest.WithTLS())
		db, allKeys := c.DB(0), [][]byte{{}}
		openNames(t, db)
		require.NoError(t, db.Put([]byte("user/2"), []byte(`"bob"`), nil))
		require.NoError(t, db.Cluster().Grant(ctx, "cli", skiff.Rights{Read: allKeys, Administer: true}))
		require.NoError(t, db.Cluster().Grant(ctx, "reader", skiff.Rights{Read: allKeys}))

		const prefixes = "SIZE  KEYS\n0 B   user/\n0 B   (total)\n"
		for _, test := range []struct{ role, args, want string }{
			{role: "cli", want: prefixes + "\nSIZE  TABLE  INDEX  UNINDEXED ROWS\n0 B   user/  name   1\n"},
			{role: "cli", args: "-o jsonl", want: `{"prefix":"user/","bytes":0}` + "\n" +
				`{"table":"user/","index":"name","bytes":0,"unindexed":1,"ready":true}` + "\n"},
			{role: "cli", args: "other/ -o json", want: "[]\n"},
			{role: "reader", want: prefixes},
		} {
			network := skiff.DialOptions{Transport: c.Transport("cli"), TLS: c.TLS(test.role)}
			args := strings.Fields("sizes --node " + c.Address(0) + " " + test.args)
			r := clitest.RunOn(ctx, network, strings.NewReader(""), args...)
			if r.Code != 0 || r.Stdout != test.want {
				t.Errorf("sizes %s as %s: got %+v, want %q", test.args, test.role, r, test.want)
			}
		}
	})
}

func TestBackupHasIndexes(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		t, ctx := s.t, s.t.Context()
		rows, _ := openNames(t, s.db)
		require.NoError(t, rows.Put(ctx, "1", "ada"))
		s.write(`user/2="bob"`)
		s.want(0, "", "backup", "")

		file, err := os.Open(s.backup)
		require.NoError(t, err)
		defer file.Close()
		const address = "restored:9490"
		dir := filepath.Join(t.TempDir(), "restored")
		_, err = backup.Restore(ctx, file, address, dir)
		require.NoError(t, err)

		node, err := skiff.New(address, skiff.Options{Dir: dir, Transport: s.Transport("restored")})
		require.NoError(t, err)
		require.NoError(t, node.Start(ctx))
		defer func() { require.NoError(t, node.Stop(context.WithoutCancel(ctx))) }()
		require.NoError(t, node.WaitReady(ctx))

		// The restored cluster maintains the index before anyone opens it. This handle could not build one.
		db := node.DB()
		require.NoError(t, db.Put([]byte("user/3"), fmt.Appendf(nil, "%q", "cy"), nil))
		_, byName := openNames(t, db.While(skiff.IfPresent([]byte("absent"))))
		wantNames(t, byName, "ada=1 bob=2 cy=3")
	})
}
