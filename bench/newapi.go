//go:build !baseline

package main

import (
	"context"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/bulk"
)

// This file has all uses of API that older commits lack. The build for -baseline leaves it out.

func runBulk(db *skiff.DB, rows *rowSource) error {
	return bulk.Run(context.Background(), db, func(_ context.Context, w *bulk.Writer) error { return rows.each(w.Put) })
}
