package skiff

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Cursor is a position in a cluster's change feed, as text. It consists of the cluster ID, a
// version, and a hash of the last write. With [WithResync], it also holds a hash of the watched
// ranges, and during a snapshot the next key. A cursor is valid on all nodes, and across restarts.
// If the cluster was rolled back and has accepted other writes since, resuming fails with
// [ErrCursor].
type Cursor string

// cursorAt formats a position in the change feed as CLUSTER:VERSION or CLUSTER:VERSION:HASH. prefix
// is the cluster ID followed by a colon. The hash identifies the last write, and is 0 if unknown.
func cursorAt(prefix string, pos feed.Position) Cursor {
	const maxLen = 80 // a constant, so that text stays on the stack
	text := make([]byte, 0, maxLen)
	text = strconv.AppendUint(append(text, prefix...), pos.Index, 10)
	if pos.Hash != 0 {
		text = strconv.AppendUint(append(text, ':'), pos.Hash, 16)
	}
	return Cursor(text)
}

// position parses a cursor of the form CLUSTER:VERSION or CLUSTER:VERSION:HASH. It returns
// ErrCursor if the cursor is malformed, belongs to another cluster, or points into an unfinished
// snapshot of [WithResync].
func (c Cursor) position(cluster wire.ClusterID) (pos feed.Position, err error) {
	id, rest, hasVersion := strings.Cut(string(c), ":")
	version, hash, hasHash := strings.Cut(rest, ":")
	pos.Index, err = strconv.ParseUint(version, 10, 63)
	if err == nil && hasHash {
		pos.Hash, err = strconv.ParseUint(hash, 16, 64)
	}

	if _, _, inSnapshot := c.cutNextKey(); inSnapshot {
		return pos, fmt.Errorf("%w: %s points into an unfinished snapshot; resume it with WithResync", ErrCursor, c)
	}
	if !hasVersion || err != nil || len(id) != hex.EncodedLen(len(cluster)) {
		return pos, fmt.Errorf("%w: %.100q is not a cursor, which is CLUSTER:VERSION or CLUSTER:VERSION:HASH",
			ErrCursor, string(c))
	}
	if id != hex.EncodeToString(cluster[:]) {
		return pos, fmt.Errorf("%w: %s belongs to another cluster", ErrCursor, c)
	}
	return pos, nil
}

// withNextKey returns a cursor within a snapshot that has delivered all keys before next. It
// appends next as a fourth field. The field is base64-encoded, because a cursor must be text, and
// short enough for an environment variable.
func (c Cursor) withNextKey(next []byte) Cursor {
	if strings.Count(string(c), ":") < 2 {
		c += ":0" // placeholder for an unknown hash
	}
	return c + ":" + Cursor(base64.RawURLEncoding.EncodeToString(next))
}

// cutNextKey is the inverse of withNextKey. inSnapshot is false if the cursor does not point into a
// snapshot.
func (c Cursor) cutNextKey() (base Cursor, next []byte, inSnapshot bool) {
	i := strings.LastIndexByte(string(c), ':')
	next, err := base64.RawURLEncoding.DecodeString(string(c[i+1:]))
	if err != nil || strings.Count(string(c), ":") != 3 { // CLUSTER:VERSION:HASH:NEXTKEY
		return c, nil, false
	}
	return c[:i], next, true
}

// rangesHashSize is the size in bytes of a cursor's hash of the watched ranges.
const rangesHashSize = 8

// rangesSuffix returns the end of each cursor of a watch with [WithResync]: a dot and a hash of
// the ranges, which must be merged, so that the same keys give the same hash. Programs store
// cursors, so the hash must never change.
//
// The cursors of other watches have no suffix.
func rangesSuffix(merged []util.Range) Cursor {
	var encoded []byte
	for _, r := range merged {
		for _, bound := range [][]byte{r.Start, r.Limit} {
			encoded = binary.AppendUvarint(encoded, uint64(len(bound)))
			encoded = append(encoded, bound...)
		}
	}

	hash := sha256.Sum256(encoded)
	return Cursor("." + hex.EncodeToString(hash[:rangesHashSize]))
}

// cutRanges splits off the result of rangesSuffix. The suffix is empty if the cursor has none.
func (c Cursor) cutRanges() (base, suffix Cursor) {
	dot := strings.LastIndexByte(string(c), '.')
	if dot < 0 || len(c[dot+1:]) != hex.EncodedLen(rangesHashSize) {
		return c, ""
	}
	return c[:dot], c[dot:]
}
