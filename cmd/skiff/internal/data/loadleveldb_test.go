package data_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A program's goleveldb is imported into a cluster, and exported again into a directory that
// contains only the program's keys.
func TestLoadLevelDB(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	dir := filepath.Join(t.TempDir(), "db")

	fill := func(dir string, change func(db *leveldb.DB) error) {
		t.Helper()
		db, err := leveldb.OpenFile(dir, nil)
		if err == nil {
			err = change(db)
		}
		if err == nil {
			err = db.Close()
		}
		require.NoError(t, err)
	}

	fill(dir, func(db *leveldb.DB) error {
		for i := range 100 {
			if err := db.Put(fmt.Appendf(nil, "%03d", i), []byte("v"), nil); err != nil {
				return err
			}
		}
		return nil
	})

	if r := c.Run(t, "load", "--leveldb", dir); r.Code != 0 || !strings.HasPrefix(r.Stderr, "loaded 100 records, 400 B in ") {
		t.Errorf("got %+v, want exit code 0 and stderr starting with %q", r, "loaded 100 records, 400 B in ")
	}
	before := c.OK(t, "scan")
	if n := strings.Count(before, "\n"); n != 100 {
		t.Errorf("the cluster has %d keys, want 100", n)
	}

	back := filepath.Join(t.TempDir(), "back")
	c.OK(t, "mirror", "--from", c.Getenv["SKIFF_NODES"], "--to-dir", back, "--once")
	if r := c.Run(t, "load", "--leveldb", back); r.Code != 1 || !strings.Contains(r.Stderr, "skiff mirror promote --to-dir") {
		t.Errorf("a load of a mirror's copy: got %+v, want exit code 1 with 'skiff mirror promote --to-dir'", r)
	}

	c.OK(t, "mirror", "promote", "--to-dir", back, "--yes")
	fill(back, func(db *leveldb.DB) error {
		it := db.NewIterator(nil, nil)
		defer it.Release()
		var after strings.Builder
		for it.Next() {
			fmt.Fprintf(&after, "%s\t%s\n", it.Key(), it.Value())
		}
		if after.String() != before {
			t.Errorf("the directory has %q, want %q", after.String(), before)
		}
		return it.Error()
	})
	c.OK(t, "load", "--leveldb", back)

	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	for code, all := range map[int][][]string{
		1: {{"--leveldb", file}, {"--leveldb", filepath.Join(dir, "missing")}},
		2: {{}, {"--leveldb", dir, file}, {"--leveldb", dir, "--resume", file}, {file, "--name", "x"}, {file, file}},
	} {
		for _, args := range all {
			if r := c.Run(t, append([]string{"load"}, args...)...); r.Code != code {
				t.Errorf("%q: got %+v, want exit code %d", args, r, code)
			}
		}
	}
}
