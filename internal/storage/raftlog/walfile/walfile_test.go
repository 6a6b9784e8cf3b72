package walfile

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"
	"go.etcd.io/bbolt"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const segmentSize = 16 << 10

// opened is an open log.
type opened struct {
	*Log
	meta *Meta
}

func open(dir string, readOnly bool) (opened, error) {
	meta := &Meta{ReadOnly: readOnly}
	log, err := OpenLog(dir, meta, NewFiler(dir, readOnly), segmentSize)
	if err != nil {
		return opened{}, errors.Join(err, meta.Close())
	}
	last, err := log.LastIndex()
	if err == nil {
		err = meta.VerifyEnd(last)
	}
	return opened{log, meta}, err
}

func (o opened) close(t *testing.T) {
	t.Helper()
	last, err := o.LastIndex()
	require.NoError(t, errors.Join(err, o.Close(), o.meta.SetClosed(last), o.meta.Close()))
}

// crash closes the log without recording its last index.
func (o opened) crash(t *testing.T) {
	t.Helper()
	require.NoError(t, errors.Join(o.Close(), o.meta.Close()))
}

func (o opened) append(t *testing.T, first, last uint64) {
	t.Helper()
	for i := first; i <= last; i += 2 { // two entries per batch
		var logs []*raft.Log
		for j := i; j <= min(i+1, last); j++ {
			logs = append(logs, &raft.Log{Index: j, Term: 1, Data: bytes.Repeat([]byte{byte(j)}, 50+int(j%30))})
		}
		require.NoError(t, o.StoreLogs(logs))
	}
}

func mustOpen(t *testing.T, dir string, readOnly bool) opened {
	t.Helper()
	o, err := open(dir, readOnly)
	require.NoError(t, err)
	return o
}

// entries reads all entries of a log, and returns its first and last index.
func entries(t *testing.T, o opened) (first, last uint64) {
	t.Helper()
	first, err := o.FirstIndex()
	require.NoError(t, err)
	last, err = o.LastIndex()
	require.NoError(t, err)
	for i := first; i <= last && last > 0; i++ {
		var l raft.Log
		if err := o.GetLog(i, &l); err != nil || l.Index != i {
			t.Fatalf("entry %d of %d to %d: %v", i, first, last, err)
		}
	}
	return first, last
}

func tree(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	names, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, n := range names {
		data, err := os.ReadFile(filepath.Join(dir, n.Name()))
		require.NoError(t, err)
		files[n.Name()] = string(data)
	}
	return files
}

// Truncating the log's tail leaves a sealed segment without an index, which raft-wal's filer cannot
// open by itself.
func TestEndRemovedAndOpenedAgain(t *testing.T) {
	dir := t.TempDir()
	o := mustOpen(t, dir, false)
	o.append(t, 1, 20)
	for _, err := range []error{o.DeleteRange(15, 20), o.DeleteRange(1, 3)} {
		require.NoError(t, err)
	}
	o.append(t, 15, 300) // enough for several segments
	o.close(t)
	for _, readOnly := range []bool{true, false} {
		o := mustOpen(t, dir, readOnly)
		if first, last := entries(t, o); first != 4 || last != 300 {
			t.Errorf("read-only %v: entries %d to %d, want 4 to 300", readOnly, first, last)
		}
		o.close(t)
	}
}

func TestReadOnlyChangesNothing(t *testing.T) {
	dir := t.TempDir()
	o := mustOpen(t, dir, true)
	if first, last := entries(t, o); first != 0 || last != 0 {
		t.Errorf("of nothing: entries %d to %d, want 0 to 0", first, last)
	}
	o.close(t)
	if files := tree(t, dir); len(files) > 0 {
		t.Errorf("a read-only open created %d files, want none", len(files))
	}

	o = mustOpen(t, dir, false)
	o.append(t, 1, 300)
	o.close(t)

	// A crash has left a segment that is not in use.
	require.NoError(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("%020d-%016x.wal", 1, 99)), []byte("x"), 0o600))
	before := tree(t, dir)

	o = mustOpen(t, dir, true)
	if first, last := entries(t, o); first != 1 || last != 300 {
		t.Errorf("entries %d to %d, want 1 to 300", first, last)
	}
	o.close(t)
	if after := tree(t, dir); fmt.Sprint(after) != fmt.Sprint(before) {
		t.Error("something has changed")
	}
}

// After any flipped byte, the log is rejected, or contains all its entries, or returns an error
// that names the entry. If the log was not closed cleanly, the last batch may be lost.
func TestFlippedByteLosesNoEntry(t *testing.T) {
	step := 53
	if testmode.Deep() {
		step = 11
	}

	for _, closed := range []bool{true, false} {
		dir := t.TempDir()
		o := mustOpen(t, dir, false)
		o.append(t, 1, 100)
		if closed {
			o.close(t)
		} else {
			o.crash(t)
		}

		segments, err := filepath.Glob(filepath.Join(dir, "*.wal"))
		if err != nil || len(segments) != 1 {
			t.Fatal(segments, err)
		}
		data, err := os.ReadFile(segments[0])
		require.NoError(t, err)
		used := len(bytes.TrimRight(data, "\x00"))

		refused := 0
		for at := 0; at < used; at += step {
			damaged := bytes.Clone(data)
			damaged[at] ^= byte(1 + at%255)
			require.NoError(t, os.WriteFile(segments[0], damaged, 0o600))

			o, err := open(dir, true)
			if err != nil {
				refused++
				if !errors.Is(err, ErrDamaged) && !errors.Is(err, types.ErrCorrupt) ||
					!strings.Contains(err.Error(), filepath.Base(segments[0])) {
					t.Errorf("byte %d: %v, want ErrDamaged or ErrCorrupt with the segment's name", at, err)
				}
				if o.Log != nil {
					o.crash(t)
				}
				continue
			}

			if _, last := entries(t, o); last < 100 && (closed || last < 98) {
				t.Fatalf("byte %d of %d: the log ends at %d, without an error", at, used, last)
			}
			o.crash(t)
		}

		if refused < used/step/2 {
			t.Errorf("%d of %d refused, want at least half: this test proves nothing", refused, used/step)
		}
	}
}

// A torn write after the last complete batch is not corruption.
func TestTornBatch(t *testing.T) {
	dir := t.TempDir()
	o := mustOpen(t, dir, false)
	o.append(t, 1, 20)
	segments, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	require.NoError(t, err)
	before, err := os.ReadFile(segments[0])
	require.NoError(t, err)

	o.append(t, 21, 22)
	o.crash(t)
	after, err := os.ReadFile(segments[0])
	require.NoError(t, err)
	from, to := len(bytes.TrimRight(before, "\x00")), len(bytes.TrimRight(after, "\x00"))

	for at := from; at < to; at++ {
		torn := slices.Concat(after[:at], before[at:])
		if at%2 == 0 { // the start of the batch is lost
			torn = slices.Concat(before[:at], after[at:])
		}
		require.NoError(t, os.WriteFile(segments[0], torn, 0o600))

		o := mustOpen(t, dir, true)
		if _, last := entries(t, o); last != 20 && last != 22 {
			t.Errorf("torn at %d: the log ends at %d, want 20 or 22", at, last)
		}
		o.crash(t)
	}
}

// After a crash, the log's tail and its metadata are rewritten with the same content. After a clean
// close they are not rewritten.
func TestRewriteTail(t *testing.T) {
	for _, inOrder := range []bool{false, true} {
		dir := t.TempDir()
		o, err := open(dir, false)
		require.NoError(t, err)
		require.NoError(t, o.StoreLog(&raft.Log{Index: 1, Data: []byte("one")}))
		if inOrder {
			o.close(t)
		} else {
			o.crash(t)
		}

		o = mustOpen(t, dir, true)
		commits, content := o.commits(t), readFile(t, o.meta.tail)
		o.crash(t)

		o = mustOpen(t, dir, false)
		require.NoError(t, o.meta.RewriteTail(1))
		if again := o.commits(t) != commits; again == inOrder {
			t.Errorf("closed in order: %t; committed again: %t, want %t", inOrder, again, !inOrder)
		}
		if !bytes.Equal(readFile(t, o.meta.tail), content) {
			t.Error("the segment has changed")
		}
		o.crash(t)
	}
}

// commits returns the number of commits to the metadata.
func (o opened) commits(t *testing.T) (n int) {
	t.Helper()
	require.NoError(t, o.meta.db.View(func(tx *bbolt.Tx) error { n = tx.ID(); return nil }))
	return n
}

func readFile(t *testing.T, file string) []byte {
	t.Helper()
	content, err := os.ReadFile(file)
	require.NoError(t, err)
	return content
}

// After a log is reopened, modified and closed again, its metadata records the correct last index.
func TestClosedAfterAChange(t *testing.T) {
	dir := t.TempDir()
	o := mustOpen(t, dir, false)
	o.append(t, 1, 10)
	o.close(t)
	o = mustOpen(t, dir, false)
	require.NoError(t, o.DeleteRange(1, 3))
	o.close(t)
	o = mustOpen(t, dir, false)
	defer o.close(t)
	if o.meta.lastAtClose != 10 {
		t.Errorf("closed at %d, want 10", o.meta.lastAtClose)
	}
}

func TestDamagedMetadata(t *testing.T) {
	for name, damage := range map[string]func(*bbolt.Bucket) error{
		"state":       func(b *bbolt.Bucket) error { return b.Put(keyState, []byte("{}")) },
		"no state":    func(b *bbolt.Bucket) error { return b.Delete(keyState) },
		"no sum":      func(b *bbolt.Bucket) error { return b.Delete(keySum) },
		"last index":  func(b *bbolt.Bucket) error { return b.Put(keyClosed, make([]byte, 12)) },
		"unknown key": func(b *bbolt.Bucket) error { return b.Put([]byte("n"), nil) },
		"bucket": func(b *bbolt.Bucket) error {
			return errors.Join(b.Tx().DeleteBucket([]byte(metadb.MetaBucket)), b.Tx().DeleteBucket([]byte(metadb.StableBucket)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			o := mustOpen(t, dir, false)
			o.append(t, 1, 10)
			o.close(t)

			db, err := bbolt.Open(filepath.Join(dir, metadb.FileName), 0o600, nil)
			require.NoError(t, err)
			err = db.Update(func(tx *bbolt.Tx) error { return damage(tx.Bucket([]byte(metadb.MetaBucket))) })
			require.NoError(t, errors.Join(err, db.Close()))

			wantRefused(t, dir)
		})
	}

	t.Run("file", func(t *testing.T) {
		dir := t.TempDir()
		o := mustOpen(t, dir, false)
		o.append(t, 1, 10)
		o.close(t)
		require.NoError(t, os.Remove(filepath.Join(dir, metadb.FileName)))
		wantRefused(t, dir)
	})
}

func wantRefused(t *testing.T, dir string) {
	t.Helper()
	before := tree(t, dir)
	for _, readOnly := range []bool{true, false} {
		if _, err := open(dir, readOnly); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), metadb.FileName) {
			t.Errorf("read-only %v: %v, want ErrDamaged", readOnly, err)
		}
	}
	if after := tree(t, dir); fmt.Sprint(after) != fmt.Sprint(before) {
		t.Error("something has changed")
	}
}

func FuzzVerifyTail(f *testing.F) {
	dir := f.TempDir()
	o, err := open(dir, false)
	require.NoError(f, err)
	for i := range uint64(4) {
		require.NoError(f, o.StoreLog(&raft.Log{Index: i + 1, Data: make([]byte, 10)}))
	}
	require.NoError(f, errors.Join(o.Close(), o.meta.Close()))

	segments, _ := filepath.Glob(filepath.Join(dir, "*.wal"))
	data, err := os.ReadFile(segments[0])
	require.NoError(f, err)
	data = bytes.TrimRight(data, "\x00")

	f.Add(data)
	for range 20 {
		flipped := bytes.Clone(data)
		flipped[rand.IntN(len(data))] ^= 1
		f.Add(flipped)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		end, entries, err := validPrefix(bytes.NewReader(data))
		if err != nil || end < 0 || end > int64(len(data)) {
			t.Fatalf("whole up to %d of %d, %v", end, len(data), err)
		}
		hasLaterBatch(data[end:], 1+entries)
	})
}

// The state and the last index are only decoded if their checksums match.
func FuzzDecodeState(f *testing.F) {
	state := types.PersistentState{
		NextSegmentID: 3,
		Segments:      []types.SegmentInfo{{ID: 1, BaseIndex: 1, MinIndex: 1, MaxIndex: 9, SizeLimit: segmentSize}, {ID: 2, BaseIndex: 10}},
	}
	data, err := json.Marshal(state)
	require.NoError(f, err)
	last := binary.BigEndian.AppendUint64(nil, 9)
	f.Add(data, checksum(keySum, data), []byte{})
	f.Add(data, checksum(keySum, data), append(last, checksum(keyClosed, last)...))

	f.Fuzz(func(t *testing.T, data, sum, closed []byte) {
		if _, _, err := decodeState(data, sum, closed); err == nil && !bytes.Equal(sum, checksum(keySum, data)) {
			t.Errorf("%q was taken with checksum %x", data, sum)
		}

		closed = bytes.Clone(closed[:min(8, len(closed))])
		if len(closed) == 8 {
			closed = append(closed, checksum(keyClosed, closed)...)
		}
		state, last, err := decodeState(data, checksum(keySum, data), closed)
		if err != nil {
			return
		}
		if len(closed) == 12 && last != binary.BigEndian.Uint64(closed) || len(closed) == 0 && last != 0 {
			t.Errorf("%x is taken for %d", closed, last)
		}

		encoded, err := json.Marshal(state)
		if err != nil {
			t.Skip() // a time that JSON cannot encode
		}
		again, _, err := decodeState(encoded, checksum(keySum, encoded), nil)
		if got, _ := json.Marshal(again); err != nil || !bytes.Equal(got, encoded) {
			t.Errorf("%s became %s, %v", encoded, got, err)
		}
	})
}

// GNU tar extracts an archive from macOS with a file ._NAME beside each file that had attributes.
func TestAppleDoubleFilesAreIgnored(t *testing.T) {
	dir := t.TempDir()
	o := mustOpen(t, dir, false)
	o.append(t, 1, 20)
	o.close(t)

	for name := range tree(t, dir) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "._"+name), []byte("attributes"), 0o600))
	}

	for _, readOnly := range []bool{true, false} {
		o := mustOpen(t, dir, readOnly)
		if first, last := entries(t, o); first != 1 || last != 20 {
			t.Errorf("read-only %v: entries %d to %d, want 1 to 20", readOnly, first, last)
		}
		o.close(t)
	}
}
