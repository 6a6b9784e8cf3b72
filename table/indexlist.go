package table

import (
	"context"
	"encoding/binary"
	"strings"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
)

// IndexInfo describes an index of a cluster.
type IndexInfo struct {
	Prefix string // of the table
	Name   string
	Unique bool
	Ready  bool // false while it is being built or dropped

	// Size estimates the bytes on one node's disk; see [skiff.DB.SizeOf].
	Size int64
	// Unindexed counts the rows that writers without the index have left. It keeps growing if no
	// program opens the index any more. Such an index still slows each write of its table.
	Unindexed int64
}

// ListIndexes returns the indexes of all tables, sorted by prefix and name. It needs the admin
// permission.
func ListIndexes(ctx context.Context, db *skiff.DB) ([]IndexInfo, error) {
	var indexes []IndexInfo
	err := db.View(ctx, func(tx *skiff.Tx) (err error) {
		indexes, err = readIndexInfos(recordsIn(tx))
		return err
	})
	if err != nil || len(indexes) == 0 {
		return nil, err
	}

	kinds := []indexing.Kind{indexing.KindEntry, indexing.KindHolders, indexing.KindList, indexing.KindUnindexedRow}
	var ranges []util.Range
	for _, x := range indexes {
		for _, kind := range kinds {
			ranges = append(ranges, *util.BytesPrefix(x.id().Key(kind, "")))
		}
	}
	sizes, err := recordsOf(db).WithContext(ctx).SizeOf(ranges)
	if err != nil {
		return nil, err
	}

	for i, size := range sizes {
		indexes[i/len(kinds)].Size += size
	}
	return indexes, nil
}

func (x IndexInfo) id() indexing.Index { return indexing.Index{Prefix: x.Prefix, Name: x.Name} }

// readIndexInfos returns all indexes without their sizes.
func readIndexInfos(records *skiff.Tx) (indexes []IndexInfo, _ error) {
	it := records.NewIterator(util.BytesPrefix([]byte{byte(indexing.KindDefinition)}))
	defer it.Release()

	var countKeys [][]byte
	for it.Next() {
		definition := indexing.DecodeDefinition(it.Value())
		x := IndexInfo{Unique: definition.Unique, Ready: definition.State == indexing.Ready}
		x.Prefix, x.Name, _ = strings.Cut(strings.TrimSuffix(string(it.Key()[1:]), "\x00"), "\x00")
		indexes = append(indexes, x)
		countKeys = append(countKeys, x.id().Key(indexing.KindUnindexedCount, ""))
	}
	if err := it.Error(); err != nil {
		return nil, err
	}

	counts, err := records.GetMany(countKeys...)
	for i, encoded := range counts {
		count, _ := binary.Uvarint(encoded)
		indexes[i].Unindexed = int64(count)
	}
	return indexes, err
}
