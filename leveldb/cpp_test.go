package leveldb

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestLocalDatabaseKeepsLastWritesOfCPP(t *testing.T) {
	for _, name := range []string{"closed", "killed", "killed-in-flush", "compacted", "torn", "reopened"} {
		t.Run(name, func(t *testing.T) {
			sample := filepath.Join("..", "internal", "addon", "importleveldb", "testdata", "cpp", name)
			dir := filepath.Join(t.TempDir(), "db")
			require.NoError(t, os.CopyFS(dir, os.DirFS(filepath.Join(sample, "db"))))
			text, err := os.ReadFile(filepath.Join(sample, "want.json"))
			require.NoError(t, err)
			var want map[string]string
			require.NoError(t, json.Unmarshal(text, &want))

			for _, value := range []string{"first", "second"} {
				db, err := OpenFile(dir, &opt.Options{ErrorIfMissing: true})
				require.NoError(t, err)
				got := map[string]string{}
				it := db.NewIterator(nil, nil)
				for it.Next() {
					got[string(it.Key())] = string(it.Value())
				}
				it.Release()
				if !maps.Equal(got, want) {
					t.Errorf("the %s open: got %d pairs, want the %d that C++ LevelDB reads", value, len(got), len(want))
				}

				for key := range want { // new writes must be newer than the replayed ones
					want[key] = value
					require.NoError(t, db.Put([]byte(key), []byte(value), nil))
				}
				require.NoError(t, db.Close())
			}
		})
	}
}
