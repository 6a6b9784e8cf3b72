package leveldb

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

// BenchmarkOpenFile measures OpenFile on one machine and in a cluster of one, for a new database and for one that was open before.
func BenchmarkOpenFile(b *testing.B) {
	for _, where := range []string{"machine", "cluster"} {
		for _, existing := range []bool{false, true} {
			b.Run(fmt.Sprintf("%s/existing=%v", where, existing), func(b *testing.B) {
				dir := b.TempDir()
				open := func(path string) (*DB, error) { return OpenFile(path, nil) }
				if where == "cluster" {
					addresses, err := freeport.Addresses(1)
					if err != nil {
						b.Fatal(err)
					}
					r, err := newReplica(addresses[0], skiff.Options{Dir: filepath.Join(dir, "cluster")}, nil)
					if err != nil {
						b.Fatal(err)
					}
					open = func(path string) (*DB, error) { return r.openFile(path, nil) }
				}

				for i := 0; b.Loop(); i++ {
					name := "db"
					if !existing {
						name = fmt.Sprint("db", i)
					}

					db, err := open(filepath.Join(dir, name))
					if err != nil {
						b.Fatal(err)
					}

					b.StopTimer()
					if err := db.Close(); err != nil {
						b.Fatal(err)
					}
					b.StartTimer()
				}
			})
		}
	}
}
