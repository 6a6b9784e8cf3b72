package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// aJournal returns a journal with records of various sizes, and the end offset of each record.
func aJournal(t testing.TB) (data []byte, ends []int) {
	t.Helper()
	var buf bytes.Buffer
	w := journal.NewWriter(&buf)
	rnd := rand.New(rand.NewPCG(3, 4))

	for i := range 30 {
		record := make([]byte, 1+rnd.IntN(200))
		if i%7 == 3 {
			record = make([]byte, chunkBlock)
		}
		for j := range record {
			record[j] = byte(1 + rnd.IntN(255))
		}

		to, err := w.Next()
		if err == nil {
			_, err = to.Write(record)
		}
		if err = errors.Join(err, w.Flush()); err != nil {
			t.Fatal(err)
		}
		ends = append(ends, buf.Len())
	}
	return buf.Bytes(), ends
}

// endBefore returns the end of the last record that is complete in the first n bytes.
func endBefore(ends []int, n int) (end int) {
	for _, e := range ends {
		if e <= n {
			end = e
		}
	}
	return end
}

func TestChunksEnd(t *testing.T) {
	testmode.OnlyFull(t)
	data, ends := aJournal(t)
	if end, _, problem := chunksEnd(data); problem != nil || end != len(data) {
		t.Fatalf("the intact journal ends at %d, %v, want %d and no error", end, problem, len(data))
	}
	rnd := rand.New(rand.NewPCG(5, 6))
	for range 2000 {
		at := rnd.IntN(len(data))

		// A crash leaves part of a write, possibly followed by zeros.
		cut := at
		torn := data[:cut]
		if rnd.IntN(2) == 0 {
			cut -= at % sectorSize
			torn = append(bytes.Clone(data[:cut]), make([]byte, 16+rnd.IntN(sectorSize))...)
			if next := endBefore(ends, cut+15); next > cut {
				continue // so few missing bytes cannot be distinguished from corruption
			}
		}
		end, isTorn, problem := chunksEnd(torn)
		if want := endBefore(ends, cut); end != want || problem != nil && !isTorn {
			t.Fatalf("torn at %d of %d: ends at %d, torn %v, %v; want %d", at, len(data), end, isTorn, problem, want)
		}

		flipped := bytes.Clone(data)
		flipped[at] ^= byte(1 + rnd.IntN(255))
		end, isTorn, problem = chunksEnd(flipped)
		if chunkBlock-at%chunkBlock < chunkHeader && problem == nil {
			continue // the flipped byte is block padding
		}
		if end > at || isTorn || problem == nil {
			t.Fatalf("flipped at %d of %d: ends at %d, torn %v, %v; want an error, no tear, and an end at or before the flip",
				at, len(data), end, isTorn, problem)
		}
	}
}

// After a crash, the last record may have lost its first sector but not its later sectors. In the
// middle of a file, that is corruption.
func TestChunksEndWithLostFirstSector(t *testing.T) {
	data, ends := aJournal(t)
	tried := 0
	for i, end := range ends[1:] {
		begin := ends[i]
		for chunkBlock-begin%chunkBlock < chunkHeader { // skip block padding
			begin++
		}
		sector := begin + sectorSize - begin%sectorSize
		if sector-begin < chunkHeader || sector >= end {
			continue
		}
		tried++

		lost := bytes.Clone(data)
		clear(lost[begin:sector])
		if got, torn, problem := chunksEnd(lost[:end]); got != ends[i] || !torn || problem == nil {
			t.Errorf("record %d, the last one: ends at %d, torn %v, %v; want %d", i+1, got, torn, problem, ends[i])
		}

		if end == len(data) {
			continue
		}
		if got, torn, problem := chunksEnd(lost); got != ends[i] || torn || problem == nil {
			t.Errorf("record %d, before others: ends at %d, torn %v, %v; want %d", i+1, got, torn, problem, ends[i])
		}
	}

	if tried < 5 {
		t.Errorf("only %d records were tried, want at least 5", tried)
	}
}

// goleveldb can read every prefix that chunksEnd accepts.
func FuzzChunksEnd(f *testing.F) {
	data, ends := aJournal(f)
	f.Add(data[:ends[2]])
	f.Add(data[:ends[3]])
	f.Add(data[:ends[2]-1])
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, data := range [][]byte{data, withChunkSums(data)} {
			wantReadable(t, data)
		}
	})
}

func wantReadable(t *testing.T, data []byte) {
	t.Helper()
	end, torn, problem := chunksEnd(data)
	if end < 0 || end > len(data) || torn && problem == nil {
		t.Fatalf("%d of %d, torn %v, %v", end, len(data), torn, problem)
	}
	r := journal.NewReader(bytes.NewReader(data[:end]), nil, true, true)
	for {
		from, err := r.Next()
		if err != nil {
			if err.Error() != "EOF" {
				t.Fatalf("up to %d of %d: %v", end, len(data), err)
			}
			return
		}
		if _, err := new(bytes.Buffer).ReadFrom(from); err != nil {
			t.Fatalf("up to %d of %d: %v", end, len(data), err)
		}
	}
}

// aState returns a state in a directory, with tables and a journal.
func aState(t testing.TB) (dir string, content map[string]string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "state")
	content = map[string]string{}
	s, err := openDir(dir, &opt.Options{WriteBuffer: 16 << 10, BlockSize: 512})
	require.NoError(t, err)
	for i := uint64(1); i <= 400; i++ {
		var b Batch
		key, value := fmt.Sprintf("key-%d", i%300), fmt.Sprintf("value-%d %s", i, bytes.Repeat([]byte{'v'}, int(i%100)))
		b.Put([]byte(key), []byte(value), i)
		content[key] = value
		require.NoError(t, errors.Join(b.SetApplied(Position{Index: i, Term: 1}), s.Write(&b)))
	}
	require.NoError(t, errors.Join(s.CompactRange(util.Range{}), s.Mark(Marker{}), s.Close()))
	return dir, content
}

func userContent(s *Store) (map[string]string, error) {
	content := map[string]string{}
	it := s.NewIterator(nil, &opt.ReadOptions{Strict: opt.StrictOverride}) // this option would normally skip corruption
	defer it.Release()
	for it.Next() {
		content[string(it.Key())] = string(it.Value())
	}
	return content, it.Error()
}

func filesOf(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, e := range entries {
		data, err := os.ReadFile(filepath.Join(dir, e.Name()))
		require.NoError(t, err)
		files[e.Name()] = string(data)
	}
	return files
}

func TestOpenReadOnly(t *testing.T) {
	dir, content := aState(t)
	before := filesOf(t, dir)
	s, err := OpenReadOnly(dir, nil)
	require.NoError(t, err)

	if got, err := userContent(s); err != nil || !maps.Equal(got, content) {
		t.Errorf("%d keys, %v, want %d", len(got), err, len(content))
	}
	if err := s.VerifyTables(t.Context(), func(err error) { t.Error(err) }); err != nil || len(s.TruncatedFiles()) > 0 {
		t.Errorf("VerifyTables returned %v, with the truncated files %v; want neither", err, s.TruncatedFiles())
	}

	var b Batch
	b.Put([]byte("k"), nil, 1)
	if err := s.Write(&b); err == nil {
		t.Error("was written to")
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s.VerifyTables(ctx, func(error) {}); !errors.Is(err, context.Canceled) {
		t.Errorf("with a context that has ended: %v, want context.Canceled", err)
	}

	if err := s.Close(); err != nil {
		t.Error(err)
	}
	if after := filesOf(t, dir); !maps.Equal(after, before) {
		t.Error("something has changed")
	}

	// A crash while the state was being created.
	for name := range before {
		if !strings.HasPrefix(name, "MANIFEST") {
			require.NoError(t, os.Remove(filepath.Join(dir, name)))
		}
	}
	if s, err = OpenReadOnly(dir, nil); err != nil {
		t.Fatal(err)
	}
	if got, err := userContent(s); err != nil || len(got) > 0 {
		t.Errorf("%d keys, %v, want none", len(got), err)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}

	if _, err := OpenReadOnly(filepath.Join(dir, "missing"), nil); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("of no state: %v, want fs.ErrNotExist", err)
	}
}

// VerifyTables detects a flipped byte in a table. A read returns either the written value, or an
// error that names the file.
func TestFlippedBytesInATable(t *testing.T) {
	testmode.OnlyFull(t)
	dir, content := aState(t)
	tables, err := filepath.Glob(filepath.Join(dir, "*.ldb"))
	if err != nil || len(tables) == 0 {
		t.Fatal(tables, err)
	}
	file := tables[len(tables)-1] // an older table may be obsolete, but not yet removed
	data, err := os.ReadFile(file)
	require.NoError(t, err)

	rnd := rand.New(rand.NewPCG(7, 8))
	offsets := []int{}
	for i := range tableFooter {
		offsets = append(offsets, len(data)-1-i)
	}
	for range 40 {
		offsets = append(offsets, rnd.IntN(len(data)))
	}

	for _, at := range offsets {
		flipped := bytes.Clone(data)
		flipped[at] ^= byte(1 + rnd.IntN(255))
		require.NoError(t, os.WriteFile(file, flipped, 0o600))

		s, err := OpenReadOnly(dir, nil)
		if err != nil {
			t.Fatalf("byte %d: %v", at, err)
		}
		seen := 0
		require.NoError(t, s.VerifyTables(t.Context(), func(err error) { seen++; wantNamed(t, err, file) }))

		got, err := userContent(s)
		switch {
		case err != nil:
			wantNamed(t, err, file)
		case !maps.Equal(got, content):
			t.Errorf("byte %d: %d keys, want %d", at, len(got), len(content))
		}
		if inFooter := len(data) - at; seen == 0 && (err != nil || inFooter > tableFooter) {
			t.Errorf("byte %d of %d: not seen by VerifyTables: %v", at, len(data), err)
		}

		gets := 0
		for key, value := range content {
			if gets++; gets > 50 { // map order picks different keys each time
				break
			}
			v, _, err := s.Get([]byte(key), nil)
			if err != nil {
				wantNamed(t, err, file)
			} else if string(v) != value {
				t.Errorf("byte %d: %s is %q, want %q", at, key, v, value)
			}
		}

		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

func wantNamed(t *testing.T, err error, file string) {
	t.Helper()
	if d, ok := errors.AsType[*DamageError](err); !errors.Is(err, ErrCorrupt) || !ok || d.File != file {
		t.Errorf("%v, want ErrCorrupt and %s", err, file)
	}
}

// Corruption in a store's CURRENT file or manifest is detected.
func TestCorruptCurrentOrManifest(t *testing.T) {
	dir, _ := aState(t)
	current := filepath.Join(dir, CurrentFile)
	name, err := os.ReadFile(current)
	require.NoError(t, err)
	manifest := filepath.Join(dir, strings.TrimSpace(string(name)))

	wantRefused := func(file string) {
		t.Helper()
		for _, open := range []func(string, *opt.Options) (*Store, error){OpenReadOnly, openDir} {
			s, err := open(dir, nil)
			if err == nil {
				err = s.Close()
			}
			wantNamed(t, err, file)
		}
	}

	// goleveldb would fall back to an older manifest.
	old := filepath.Join(dir, "MANIFEST-000999")
	require.NoError(t, errors.Join(os.WriteFile(old, nil, 0o600), os.WriteFile(current+".bak", []byte("MANIFEST-000999\n"), 0o600)))
	for _, content := range []string{"", "MANIFEST-000999", "MANIFEST-000777\n", "MANIFEST-1\n", "LOCK\n"} {
		require.NoError(t, os.WriteFile(current, []byte(content), 0o600))
		wantRefused(current)
	}

	require.NoError(t, errors.Join(os.WriteFile(current, name, 0o600), os.Remove(current+".bak"), os.Remove(old)))
	data, err := os.ReadFile(manifest)
	require.NoError(t, err)
	for at := range data {
		flipped := bytes.Clone(data)
		flipped[at] ^= 1
		require.NoError(t, os.WriteFile(manifest, flipped, 0o600))
		wantRefused(manifest)
	}

	// A torn last record is tolerated, because it never took effect.
	require.NoError(t, os.WriteFile(manifest, append(data, data[:20]...), 0o600))
	s, err := OpenReadOnly(dir, nil)
	require.NoError(t, err)
	if cut := s.TruncatedFiles(); len(cut) != 1 {
		t.Errorf("got the truncated files %v, want 1, the manifest", cut)
	} else {
		wantNamed(t, cut[0], manifest)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

func TestCheckPair(t *testing.T) {
	session := sessionKey(5)
	for _, test := range []struct {
		name       string
		key, value []byte
		sound      bool
	}{
		{"value", []byte("k"), EncodeValue(nil, 7), true},
		{"no version", []byte("k"), []byte("short"), false},
		{"version zero", []byte("k"), EncodeValue(nil, 0), false},
		{"version to come", []byte("k"), EncodeValue(nil, 8), false},
		{"session", session, nil, true},
		{"short session", session[:len(session)-1], nil, false},
		{"cluster", keyCluster, nil, true},
		{"recent writes", keyRecent, nil, true},
		{"recent writes of an entry", numberedKey(prefixRecent, 5), nil, true},
		{"history", keyHistoryHead, make([]byte, historyHeadLen), true},
		{"short history", keyHistoryHead, make([]byte, historyHeadLen-1), false},
		{"time of a version", numberedKey(prefixVersionTimes, 5), make([]byte, versionTimeLen), true},
		{"short time of a version", numberedKey(prefixVersionTimes, 5), nil, false},
		{"applied", keyApplied, []byte("?"), false},
		{"marker", keyMarker, []byte("?"), false},
		{"configuration", keyConfig, []byte("?"), false},
		{"feature level", keyLevel, []byte("?"), false},
		{"unknown system key", systemKey("what"), nil, false},
		{"no key", nil, EncodeValue(nil, 1), false},
	} {
		if err := CheckPair(test.key, test.value, 7); (err == nil) != test.sound {
			t.Errorf("%s: %v, want success: %t", test.name, err, test.sound)
		}
	}
}

// No input makes this package's table readers panic, or allocate a length that the input claims.
func FuzzVerifyFilters(f *testing.F) {
	dir, _ := aState(f)
	tables, _ := filepath.Glob(filepath.Join(dir, "*.ldb"))
	for _, file := range tables {
		data, err := os.ReadFile(file)
		require.NoError(f, err)
		f.Add(data[len(data)-600:])
	}
	footer := binary.AppendUvarint(nil, 0)
	footer = append(binary.AppendUvarint(footer, 1<<40), make([]byte, tableFooter)...)
	f.Add(footer[:tableFooter])
	f.Fuzz(func(t *testing.T, data []byte) {
		r := memoryReader{bytes.NewReader(data)}
		_ = verifyFilters(r, storage.FileDesc{Type: storage.TypeTable}, int64(len(data)))
		_ = checkFooter(r, storage.FileDesc{Type: storage.TypeTable})
		_ = eachEntry(data, func(string, []byte) error { return nil })
	})
}
