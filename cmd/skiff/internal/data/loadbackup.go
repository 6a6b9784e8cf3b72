package data

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// backupSource is the source for the user keys in a backup. Its positions are those of the backup's
// dump in the format jsonl, because stored --resume files have them.
type backupSource struct {
	o     *loadOptions
	name  string
	in    *backup.Reader
	owned [][]byte // prefixes reserved for one writer, such as a mirror; their keys are skipped

	unread []records.Record // the rest of the current chunk; they alias the buffer of in
	at     position
	line   []byte // buffer for the text of a record
}

func (o *loadOptions) openBackup(
	ctx context.Context, db *skiff.DB, name string, r io.Reader, checkOrigin func(dumpOrigin) error,
) (source, error) {
	in, err := backup.NewReader(r)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}

	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	owned, err := ownedPrefixes(ctx, db)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}

	m := &in.Manifest
	origin := dumpOrigin{Version: m.Index, Cluster: m.ClusterID, Expiries: m.Level >= command.LevelExpiry}
	if err := checkOrigin(origin); err != nil {
		return nil, err
	}
	return &backupSource{o: o, name: name, in: in, owned: owned, at: position{line: 1}}, nil
}

func (b *backupSource) position() position { return b.at }

func (b *backupSource) skip() error {
	_, err := b.next()
	return err
}

func (b *backupSource) verify() error {
	for {
		if err := b.readChunk(func(_, _ []byte) error { return nil }); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (b *backupSource) next() (records.Record, error) {
	for len(b.unread) == 0 {
		if err := b.readChunk(b.add); err != nil {
			return records.Record{}, err
		}
	}
	r := b.unread[0]
	b.unread = b.unread[1:]

	b.at.line++
	if b.o.resumePath != "" { // nothing else needs the checksum
		b.line = append(records.AppendJSON(b.line[:0], r), '\n')
		b.at.crc = crc32.Update(b.at.crc, crc32.IEEETable, b.line)
	}
	return r, nil
}

// readChunk calls each for the next pairs. It returns io.EOF after the last chunk of an intact backup.
func (b *backupSource) readChunk(each func(key, value []byte) error) error {
	err := b.in.Next(each)
	if err == nil || err == io.EOF {
		return err
	}
	return fmt.Errorf("%s: %w", b.name, err)
}

// add appends a stored pair to b.unread. It skips the cluster's internal keys, and keys under a
// prefix that only its owner, such as a mirror, may write.
func (b *backupSource) add(key, value []byte) error {
	if bytes.Equal(key, keyspace.Unlabeled) {
		b.o.expiries.unmarked = true
	}
	if !keyspace.Users.Has(key) {
		return nil
	}

	key = keyspace.Users.Key(key) // strips the key space's prefix
	if slices.ContainsFunc(b.owned, func(prefix []byte) bool { return bytes.HasPrefix(key, prefix) }) {
		b.o.skippedOwned++
		return nil
	}

	plain, header, err := storage.DecodeValue(value)
	if err != nil {
		return err
	}
	b.unread = append(b.unread, records.Record{Key: key, Value: plain, Expiry: skiff.Expiry(header.Expiry)})
	return nil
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
