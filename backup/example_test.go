package backup_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
)

// A service backs up its cluster to a file, and restores a new cluster from the file.
func Example() {
	dir, err := os.MkdirTemp("", "backup-example-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	ctx := context.Background()
	old := run(ctx, filepath.Join(dir, "old"))
	if err := old.DB().Put([]byte("user/1"), []byte("Ada"), nil); err != nil {
		log.Fatal(err)
	}

	file, err := os.Create(filepath.Join(dir, "cluster.skiff"))
	if err != nil {
		log.Fatal(err)
	}
	defer file.Close()
	report, err := old.DB().Cluster().Backup(ctx, file)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("backed up:", report.Keys)
	if err := old.Stop(ctx); err != nil { // all machines are lost
		log.Fatal(err)
	}

	if _, err := file.Seek(0, 0); err != nil {
		log.Fatal(err)
	}
	if _, err := backup.Restore(ctx, file, exampleAddress, filepath.Join(dir, "new")); err != nil {
		log.Fatal(err)
	}

	restored := run(ctx, filepath.Join(dir, "new"))
	defer restored.Stop(context.Background())
	value, err := restored.DB().Get([]byte("user/1"), nil)
	fmt.Printf("restored: %s %v\n", value, err)
	// Output:
	// backed up: 1
	// restored: Ada <nil>
}

const exampleAddress = "127.0.0.1:9163"

// run starts a node. Without a Transport it would listen at its address.
func run(ctx context.Context, dir string) *skiff.Node {
	node, err := skiff.New(exampleAddress, skiff.Options{Dir: dir, Transport: backup.Nowhere{}})
	if err != nil {
		log.Fatal(err)
	}
	if err := node.Start(ctx); err != nil {
		log.Fatal(err)
	}
	return node
}
