package main

import (
	"context"
	"errors"
	"strings"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

func init() { generators["index"] = writeIndexes }

// writeIndexes writes a table with a unique and a plain index. A row's value is its name, followed by
// its tags. The rows come from a build, a put, a rewrite, a put with a TTL, and a writer without the
// indexes. The log also has a dropped index.
func writeIndexes(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	db := node.DB()
	rows := table.New[string, string](db, "user/")
	if err := rows.Put(ctx, "built", "ada red"); err != nil {
		return err
	}

	name := func(_, value string) []string { return strings.Fields(value)[:1] }
	tags := func(_, value string) []string { return strings.Fields(value)[1:] }
	_, errName := table.OpenUnique(ctx, rows, "name", name)
	_, errTag := table.OpenIndex(ctx, rows, "tag", tags)
	_, errDropped := table.OpenIndex(ctx, rows, "dropped", tags)
	if err := errors.Join(errName, errTag, errDropped, table.DropIndex(ctx, rows, "dropped")); err != nil {
		return err
	}

	err = errors.Join(
		rows.Put(ctx, "put", "bob red \x00\x01"),
		rows.Put(ctx, "rewritten", "cy"),
		rows.Put(ctx, "marked", "di"),
		put(db, "user/marked", `"eve red"`),
		rows.WithDB(db.WithTTL(leaseTTL)).Put(ctx, "expiring", "flo red"))
	if err != nil {
		return err
	}
	_, err = rows.Update(ctx, "rewritten", func(value string, _ bool) (string, error) { return value + " red", nil })
	return err
}
