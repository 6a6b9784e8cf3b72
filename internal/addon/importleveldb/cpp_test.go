package importleveldb_test

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/addon/importleveldb"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// cppDatabases are the directories that testdata/cpp/generate.js has written with C++ LevelDB.
var cppDatabases = []struct {
	name               string
	misreadByGoleveldb bool
}{
	{name: "closed", misreadByGoleveldb: true},
	{name: "killed", misreadByGoleveldb: true},
	{name: "killed-in-flush", misreadByGoleveldb: true},
	{name: "compacted", misreadByGoleveldb: true},
	{name: "torn", misreadByGoleveldb: true},
	{name: "reopened", misreadByGoleveldb: false},
}

// copyCPPDatabase returns a copy of one of cppDatabases, and the pairs that C++ LevelDB reads there.
func copyCPPDatabase(t *testing.T, name string) (dir string, want map[string]string) {
	t.Helper()
	source := filepath.Join("testdata", "cpp", name)
	dir = filepath.Join(t.TempDir(), "db")
	require.NoError(t, os.CopyFS(dir, os.DirFS(filepath.Join(source, "db"))))
	text, err := os.ReadFile(filepath.Join(source, "want.json"))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &want))
	return dir, want
}

func TestLoadReadsWhatCPPReads(t *testing.T) {
	for _, test := range cppDatabases {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				dir, want := copyCPPDatabase(t, test.name)
				db := skifftest.New(t, 1).Client()
				_, err := importleveldb.Load(t.Context(), db, dir, importleveldb.Options{})
				require.NoError(t, err)
				wantPairs(t, db, want)
			})
		})
	}
}

// This reproduces the bug in goleveldb, and so shows that the test data needs the workaround.
func TestUpstreamGoleveldbDropsWritesOfCPP(t *testing.T) {
	t.Parallel()
	for _, test := range cppDatabases {
		dir, want := copyCPPDatabase(t, test.name)
		db, err := leveldb.OpenFile(dir, nil)
		require.NoError(t, err)
		got := pairs(t, db.NewIterator(nil, nil))
		require.NoError(t, db.Close())
		if misread := !maps.Equal(got, want); misread != test.misreadByGoleveldb {
			t.Errorf("%s: misread is %t, want %t", test.name, misread, test.misreadByGoleveldb)
		}
	}
}

// The workaround is only for C++. In goleveldb's own files, a batch below the manifest's sequence
// number is older than the tables. An interrupted RecoverFile can leave such a journal.
func TestLoadSkipsObsoleteJournalOfGoleveldb(t *testing.T) {
	bubble(t, func(t *testing.T) {
		dir := directory(t, nil, func(db *leveldb.DB) { put(t, db, map[string]string{"k": "old"}) })
		obsolete, err := os.ReadFile(onlyJournal(t, dir))
		require.NoError(t, err)
		source, err := leveldb.OpenFile(dir, nil)
		require.NoError(t, err)
		put(t, source, map[string]string{"k": "new"})
		require.NoError(t, source.CompactRange(util.Range{}))
		require.NoError(t, source.Close())
		require.NoError(t, os.WriteFile(onlyJournal(t, dir), obsolete, 0o600))

		db := skifftest.New(t, 1).Client()
		_, err = importleveldb.Load(t.Context(), db, dir, importleveldb.Options{})
		require.NoError(t, err)
		wantPairs(t, db, map[string]string{"k": "new"})
	})
}

func onlyJournal(t *testing.T, dir string) string {
	t.Helper()
	journals, err := filepath.Glob(filepath.Join(dir, "*.log"))
	require.NoError(t, err)
	if len(journals) != 1 {
		t.Fatalf("the journals are %q, want one", journals)
	}
	return journals[0]
}
