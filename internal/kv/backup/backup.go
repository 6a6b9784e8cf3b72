// Package backup reads and writes the backup file format.
//
// A backup consists of three parts: a [Manifest] as one line of JSON, the stream of a snapshot
// transfer without the sessions (see package storage), and the SHA-256 of both. The stream is
// self-delimiting, so a truncated backup is always detected.
package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"

	"github.com/skiffdb/skiff/internal/base/clock"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage"
)

// format is the version of the file format, which includes the format of the state inside.
const format = 1

// magic is the prefix of every backup.
const magic = `{"skiff_backup":`

// Manifest describes a backup.
type Manifest struct {
	Format    int    `json:"format"`
	ClusterID string `json:"cluster_id"` // hexadecimal
	Index     uint64 `json:"index"`      // last Raft log entry applied to the state
	Term      uint64 `json:"term"`
	Made      int64  `json:"made"`            // creation time by the node's clock, in Unix microseconds
	Time      int64  `json:"time"`            // cluster time of the last entry
	Level     uint64 `json:"feature_level"`   // the cluster's feature level
	Needs     string `json:"needs,omitempty"` // the first version of Skiff that supports Level

	// Ancestors lists the clusters from which this one was recovered or restored. Their machines may
	// still return, and must yield to a cluster that is restored from this backup.
	Ancestors []string `json:"ancestors,omitempty"`
}

// maxAncestors bounds Manifest.Ancestors, which grows with each restore of a restored cluster. The
// first line of a backup must fit into the buffer of [NewReader].
const maxAncestors = 100

// firstLine is the JSON object in the first line of a backup. Its encoding starts with magic.
type firstLine struct {
	Backup *Manifest `json:"skiff_backup"`
}

// Piece is the part of a backup that a node returns for one request.
type Piece struct {
	// Manifest is the first line of the backup, and is set only in the first piece. The client
	// writes it verbatim, because the node may run a newer version.
	Manifest []byte
	Part     storage.Part
}

// PieceOf returns the next piece of a backup of view. after is the last key of the previous piece.
// If after is empty, PieceOf returns the first piece, which includes the manifest. ancestors begins
// with the closest ones.
func PieceOf(view *storage.Snapshot, ancestors []string, after []byte) (p Piece, err error) {
	if len(after) == 0 {
		m, err := manifestOf(view, ancestors)
		if err == nil {
			p.Manifest, err = json.Marshal(firstLine{m})
		}
		if err != nil {
			return p, err
		}
	}
	p.Part, err = view.Part(after)
	return p, err
}

// manifestOf returns the manifest for a backup of view.
func manifestOf(view *storage.Snapshot, ancestors []string) (*Manifest, error) {
	applied, err := view.Applied()
	if err != nil {
		return nil, err
	}
	level, err := view.Level()
	if err != nil {
		return nil, err
	}
	id, err := view.ClusterID()
	if err != nil {
		return nil, err
	}
	clusterTime, err := view.Time()

	return &Manifest{
		Format:    format,
		ClusterID: hex.EncodeToString(id),
		Index:     applied.Index,
		Term:      applied.Term,
		Made:      clock.Wall(),
		Time:      clusterTime,
		Level:     max(level.Number, 1), // every cluster has level 1
		Needs:     level.Since,
		Ancestors: ancestors[:min(len(ancestors), maxAncestors)],
	}, err
}

// Write writes a backup to w: the manifest, the state and a checksum. It gets the backup piece by
// piece from next, whose argument after is the last key of the previous piece, or empty at first.
// Write fetches the next piece while it writes the current piece.
func Write(
	ctx context.Context, w io.Writer, next func(ctx context.Context, after []byte) (Piece, error),
) (m Manifest, err error) {
	ctx, cancel := context.WithCancel(ctx)
	fetcher := prefetcher{next: func(after []byte) (Piece, error) { return next(ctx, after) }}
	defer fetcher.wait()
	defer cancel()

	first, err := fetcher.get(nil)
	if err != nil {
		return m, err
	}
	if m, err = decodeManifest(first.Manifest); err != nil {
		return m, err
	}
	if m.Format != format {
		return m, fmt.Errorf("%w: the node makes backups of format %d, and this program knows format %d",
			errs.ErrOutdated, m.Format, format)
	}

	sum := sha256.New()
	hashed := io.MultiWriter(w, sum)
	if _, err := hashed.Write(append(first.Manifest, '\n')); err != nil {
		return m, err
	}

	err = storage.WriteParts(hashed, func(after []byte) (storage.Part, error) {
		if len(after) == 0 {
			return first.Part, nil
		}
		p, err := fetcher.get(after)
		return p.Part, err
	})

	if err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	return m, err
}

// prefetcher fetches each piece in the background, before it is needed.
type prefetcher struct {
	next    func(after []byte) (Piece, error)
	fetched chan struct{} // nil, or closed when piece and err are set
	piece   Piece
	err     error
}

// get returns the piece that follows the key after, and starts to fetch the next piece. after must
// be the last key of the previous piece.
func (f *prefetcher) get(after []byte) (Piece, error) {
	if f.fetched == nil {
		f.startFetch(after)
	}
	f.wait()
	p, err := f.piece, f.err
	if err == nil && len(p.Part.Last) > 0 { // Last is empty in the final piece
		f.startFetch(p.Part.Last)
	}
	return p, err
}

// startFetch starts a goroutine that fetches the piece that follows the key after.
func (f *prefetcher) startFetch(after []byte) {
	fetched := make(chan struct{})
	f.fetched = fetched
	go func() {
		defer close(fetched)
		f.piece, f.err = f.next(after)
	}()
}

// wait blocks until no request is in flight.
func (f *prefetcher) wait() {
	if f.fetched != nil {
		<-f.fetched
		f.fetched = nil
	}
}

// decodeManifest decodes the first line of a backup.
func decodeManifest(line []byte) (Manifest, error) {
	var first firstLine
	if err := json.Unmarshal(line, &first); err != nil || first.Backup == nil {
		return Manifest{}, fmt.Errorf("%w: the first line of the backup does not decode", errs.ErrCorrupt)
	}
	return *first.Backup, nil
}

// Is reports whether a file that starts with these bytes is a backup.
func Is(start []byte) bool { return bytes.HasPrefix(start, []byte(magic)) }

// MagicLen is the number of bytes that Is needs.
const MagicLen = len(magic)
