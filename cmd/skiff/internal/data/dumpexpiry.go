package data

import (
	"context"
	"fmt"
	"io"

	"github.com/syndtr/goleveldb/leveldb/iterator"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// dumpExpiries decides what a dump says about the keys that expire.
type dumpExpiries struct {
	format    string
	permanent bool // --ttl none

	marked  bool  // the node reports the expiry of each key that has one
	omitted int64 // keys that expire, and whose records do not say so
}

// checkSource sets x.marked. It must precede the dump's snapshot. Its reads have the handle's
// consistency, so that a stale dump needs no leader.
func (x *dumpExpiries) checkSource(ctx context.Context, db *skiff.DB) error {
	stats, err := db.NodeStats(ctx)
	if err != nil || stats.FeatureLevel < command.LevelExpiry {
		return err
	}

	leases := db.WithContext(ctx).Extension(keyspace.LeaseExtension)
	unlabeled, err := leases.Has(keyspace.Leases.Key(keyspace.Unlabeled), nil)
	x.marked = !unlabeled
	return err
}

// writeRecords writes all records from an iterator's position on.
func (x *dumpExpiries) writeRecords(ctx context.Context, out *cli.RecordWriter, it iterator.Iterator) error {
	for ok := it.Valid(); ok; ok = it.Next() {
		if err := ctx.Err(); err != nil {
			return err
		}

		r := records.Record{Key: it.Key(), Value: it.Value(), Expiry: records.ExpiryAt(it)}
		switch {
		case r.Expiry == skiff.ExpiryNone, x.format == "jsonl" && !x.permanent:
		case x.permanent, r.Expiry == skiff.ExpiryUnknown: // a load makes the latter permanent in any format
			r.Expiry = skiff.ExpiryNone
			x.omitted++
		default:
			return fmt.Errorf("key %.100q expires, which the format %s cannot say; "+
				"use --format jsonl, or --ttl none to dump all keys as permanent", r.Key, x.format)
		}

		if err := out.Write(r); err != nil {
			return err
		}
	}
	return it.Error()
}

// print says which TTLs the dump lacks.
func (x *dumpExpiries) print(w io.Writer) {
	if !x.marked {
		fmt.Fprintln(w, "keys with a TTL may be permanent in the dump, because the cluster's upgrade is not complete")
	}
	if x.omitted > 0 {
		fmt.Fprintf(w, "%d keys with a TTL or a lease are permanent in the dump\n", x.omitted)
	}
}
