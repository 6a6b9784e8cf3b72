package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

func init() { generators["undo"] = writeUndoPlan }

// writeUndoPlan leaves a backup, and the plan of a "skiff undo" that has failed at its second
// batch.
func writeUndoPlan(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	mistake, err := makeMistake(ctx, s, node)
	if err != nil {
		return err
	}
	s.facts["mistake"] = mistake

	// With a lower limit, the node refuses the value of the second batch.
	if err := node.Stop(ctx); err != nil {
		return err
	}
	if node, err = s.start(ctx, "node", skiff.Options{MaxValueSize: 1000}); err != nil {
		return err
	}

	undoErr := s.run(ctx, "undo", "backup.skiff", "--from", fmt.Sprint(mistake), "--yes", "--node", node.Address())
	if restored, _ := node.DB().Has([]byte("deleted"), nil); undoErr == nil || !restored {
		return fmt.Errorf("the undo has not failed at its second batch: %w", undoErr)
	}
	return nil
}

// makeMistake makes a backup, and then the write to undo. It returns the version of that write.
func makeMistake(ctx context.Context, s *sample, node *skiff.Node) (uint64, error) {
	db := node.DB()
	err := errors.Join(
		put(db, "deleted", "right"),
		put(db, "large", strings.Repeat("x", 1<<20)), // a batch of an undo has up to 1 MiB
		put(db, "overwritten", "right"),
		s.run(ctx, "backup", "backup.skiff", "--node", node.Address()))
	if err != nil {
		return 0, err
	}

	mistake := new(leveldb.Batch)
	mistake.Delete([]byte("deleted"))
	mistake.Delete([]byte("large"))
	mistake.Put([]byte("overwritten"), []byte("wrong"))
	mistake.Put([]byte("unwanted"), []byte("wrong"))
	return db.WriteIf(ctx, mistake)
}
