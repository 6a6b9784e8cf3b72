package bulk

import (
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

func init() { hook.Register(hook.Bulk[*Writer, *skiff.DB]{PutDeclared: (*Writer).putDeclared}) }

// putDeclared implements hook.Bulk.PutDeclared.
func (w *Writer) putDeclared(key, value []byte, records *skiff.DB, declarations *leveldb.Batch) error {
	row := write{db: w.db, also: &write{db: records}}
	row.Put(key, value)

	_ = declarations.Replay(row.also) // never fails
	row.size += row.also.size
	return w.queue.add(row)
}
