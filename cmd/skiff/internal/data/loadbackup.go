package data

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// backupText is an io.Reader that converts the user keys in a backup to a dump in jsonl format.
type backupText struct {
	o     *loadOptions
	owned [][]byte // prefixes reserved for one writer, such as a mirror; their keys are skipped
	in    *backup.Reader
	out   *dumpWriter  // writes to text
	text  bytes.Buffer // converted output that has not been read yet
	err   error        // returned once text is drained
}

// openText returns a reader for the lines of an input. It decompresses gzip, and converts a backup
// to a jsonl dump.
func (o *loadOptions) openText(r io.Reader) (io.Reader, error) {
	plain, err := cli.Gunzip(r)
	if err != nil {
		return nil, err
	}
	buffered := bufio.NewReader(plain)
	if start, _ := buffered.Peek(backup.MagicLen); !backup.Is(start) { // the next read repeats any error
		return buffered, nil
	}

	o.format.Value = "jsonl"
	o.skippedOwned = 0 // a regular file is read twice: to verify it, and to load it
	t := &backupText{o: o}
	if t.in, err = backup.NewReader(buffered); err == nil {
		t.owned, err = o.listOwned()
	}
	if err != nil {
		return nil, err
	}

	m := &t.in.Manifest
	origin := dumpOrigin{Version: m.Index, Cluster: m.ClusterID, Expiries: m.Level >= command.LevelExpiry}
	t.out, err = newDumpWriter(&t.text, "jsonl", origin)
	return t, err
}

// Read converts further records of the backup whenever the buffered text is used up.
func (t *backupText) Read(b []byte) (int, error) {
	for t.text.Len() == 0 {
		if t.err != nil {
			return 0, t.err
		}
		t.err = t.in.Next(t.convertRecord)
		if errors.Is(t.err, io.EOF) {
			if err := t.out.Close(); err != nil {
				t.err = err
			}
		} else if err := t.out.Flush(); err != nil { // so that no partial line precedes an error
			t.err = err
		}
	}
	return t.text.Read(b)
}

// convertRecord adds one record of the backup to the dump. It skips the cluster's internal keys,
// and keys under a prefix that only its owner, such as a mirror, may write.
func (t *backupText) convertRecord(key, value []byte) error {
	if bytes.Equal(key, keyspace.Unlabeled) {
		t.o.expiries.unmarked = true
	}
	if !keyspace.Users.Has(key) {
		return nil
	}
	key = keyspace.Users.Key(key) // strips the key space's prefix
	if slices.ContainsFunc(t.owned, func(prefix []byte) bool { return bytes.HasPrefix(key, prefix) }) {
		t.o.skippedOwned++
		return nil
	}
	plain, header := storage.DecodeHeader(value)
	return t.out.Write(records.Record{Key: key, Value: plain, Expiry: skiff.Expiry(header.Expiry)})
}

// ownedPrefixes returns the key prefixes that only their owner may write, such as the replica of a
// mirror; see [skiff.DB.Owners]. It returns nil if the caller lacks the permission to list them.
func ownedPrefixes(ctx context.Context, db *skiff.DB) (prefixes [][]byte, err error) {
	err = db.Owners().View(ctx, func(tx *skiff.Tx) error {
		prefixes = nil
		for it := tx.NewIterator(nil); it.Next(); {
			prefixes = append(prefixes, bytes.Clone(it.Key()))
		}
		return nil // View returns the iterator's error
	})
	if !errors.Is(err, skiff.ErrDenied) {
		return prefixes, err
	}
	return nil, nil
}
