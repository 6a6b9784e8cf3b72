package backup_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
)

// backUp replaces the file at path only when the new backup is complete and on disk, so a failed
// backup leaves the previous one.
func backUp(ctx context.Context, db *skiff.DB, path string) error {
	file, err := os.CreateTemp(filepath.Dir(path), ".incomplete-") // readable only by its owner
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())

	_, err = db.Cluster().Backup(ctx, file)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}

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

	path := filepath.Join(dir, "cluster.skiff")
	fmt.Println("backed up:", backUp(ctx, old.DB(), path) == nil)
	if err := old.Stop(ctx); err != nil { // all machines are lost
		log.Fatal(err)
	}
	fmt.Println("backed up again:", backUp(ctx, old.DB(), path) == nil)

	file, err := os.Open(path)
	if err != nil {
		log.Fatal(err)
	}
	defer file.Close()
	if _, err := backup.Restore(ctx, file, exampleAddress, filepath.Join(dir, "new")); err != nil {
		log.Fatal(err)
	}

	restored := run(ctx, filepath.Join(dir, "new"))
	defer restored.Stop(context.Background())
	value, err := restored.DB().Get([]byte("user/1"), nil)
	fmt.Printf("restored: %s %v\n", value, err)
	// It prints:
	// backed up: true
	// backed up again: false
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
