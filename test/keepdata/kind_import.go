package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

func init() { generators["import"] = writeImport }

// writeImport leaves the checkpoint of a "skiff load --leveldb" that has failed at its last key,
// whose value is too large for the node.
func writeImport(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{MaxValueSize: 4 << 20})
	if err != nil {
		return err
	}

	// The import identifies the files by their modification times, which an archive rounds.
	modified := time.Date(2026, 1, 2, 15, 4, 5, 0, time.UTC)
	s.facts["modified"] = modified
	if err := errors.Join(fillSource(s.path("source")), setTimes(s.path("source"), modified)); err != nil {
		return err
	}

	loadErr := s.run(ctx, "load", "--leveldb", "source", "--name", "source", "--node", node.Address())
	if found, _ := node.DB().Extension("load").Has([]byte("place/source"), nil); loadErr == nil || !found {
		return fmt.Errorf("the import has not failed after a checkpoint: %w", loadErr)
	}
	return nil
}

// fillSource creates the goleveldb to import. A batch has up to 256 KiB, and stores the checkpoint
// of the batches that were complete when it was sent. At most 4 MiB are in flight, so b waits for
// a, and c for b. The checkpoint after a is therefore committed when e fails.
func fillSource(dir string) error {
	source, err := leveldb.OpenFile(dir, nil)
	if err != nil {
		return err
	}
	return errors.Join(
		source.Put([]byte("a"), []byte("v"), nil),
		source.Put([]byte("b"), make([]byte, 4<<20), nil),
		source.Put([]byte("c"), make([]byte, 256<<10), nil),
		source.Put([]byte("d"), []byte("v"), nil), // does not fit into the batch of c, so that is sent
		source.Put([]byte("e"), make([]byte, 5<<20), nil),
		source.Close())
}

func setTimes(dir string, modified time.Time) error {
	files, err := os.ReadDir(dir)
	for _, file := range files {
		err = errors.Join(err, os.Chtimes(filepath.Join(dir, file.Name()), modified, modified))
	}
	return err
}
