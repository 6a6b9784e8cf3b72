package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// sample returns a small backup.
func sample(t testing.TB) []byte {
	t.Helper()
	s, err := storage.OpenMemory(nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	var b storage.Batch
	b.Put([]byte("\x01key"), []byte("value"), 3)
	b.SetClusterID([]byte{0xab})
	require.NoError(t, b.SetApplied(storage.Position{Index: 5, Term: 2}))
	require.NoError(t, s.Write(&b))
	v, err := s.Snapshot()
	require.NoError(t, err)
	defer v.Release()
	var file bytes.Buffer
	_, err = Write(t.Context(), &file, func(_ context.Context, after []byte) (Piece, error) {
		return PieceOf(v, nil, after)
	})
	require.NoError(t, err)
	return file.Bytes()
}

// read reads a backup to its end.
func read(r io.Reader) (m Manifest, pairs int, err error) {
	b, err := NewReader(r)
	if err != nil {
		return m, 0, err
	}
	for err == nil {
		err = b.Next(func(_, _ []byte) error { pairs++; return nil })
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return b.Manifest, pairs, err
}

func TestRead(t *testing.T) {
	m, pairs, err := read(bytes.NewReader(sample(t)))
	if err != nil {
		t.Errorf("read: %v", err)
	}
	if m.ClusterID != "ab" || m.Index != 5 || m.Term != 2 {
		t.Errorf("got the header %+v, want cluster ab, index 5 and term 2", m)
	}
	if pairs != 3 {
		t.Errorf("got %d pairs, want 3", pairs)
	}
}

// A backup is refused if it is truncated or modified at any byte.
func TestDamagedBackup(t *testing.T) {
	file := sample(t)
	refused := func(err error) bool {
		return errors.Is(err, errs.ErrCorrupt) || errors.Is(err, ErrNotBackup) || errors.Is(err, errs.ErrOutdated)
	}
	for i := range file {
		if _, _, err := read(bytes.NewReader(file[:i])); !refused(err) {
			t.Errorf("truncated to %d bytes: got %v, want a refusal", i, err)
		}
		changed := bytes.Clone(file)
		changed[i] ^= 0x10
		if _, _, err := read(bytes.NewReader(changed)); !refused(err) {
			t.Errorf("byte %d changed: got %v, want a refusal", i, err)
		}
	}
	if _, _, err := read(bytes.NewReader(append(bytes.Clone(file), '\n'))); !refused(err) {
		t.Errorf("a line break after the end: got %v, want a refusal", err)
	}
}

func TestInterruptAtTheEndIsNoDamage(t *testing.T) {
	_, _, err := read(io.MultiReader(bytes.NewReader(sample(t)), iotest.ErrReader(context.Canceled)))
	if !errors.Is(err, context.Canceled) || errors.Is(err, errs.ErrCorrupt) {
		t.Errorf("got %v, want only the reader's error", err)
	}
}

// The error describes the problem with the file.
func TestRefusedFiles(t *testing.T) {
	file := string(sample(t))
	wide := new(bytes.Buffer)
	for _, c := range utf16.Encode([]rune("\ufeff" + file)) {
		wide.Write([]byte{byte(c), byte(c >> 8)})
	}
	for _, test := range []struct {
		name, file string
		kind       error
		text       string
	}{
		{"nothing", "", errs.ErrCorrupt, "it is empty"},
		{"a dump", `{"skiff_dump":{"format":1}}`, ErrNotBackup, "no backup"},
		{"half of it", file[:len(file)/2], errs.ErrCorrupt, "cut off"},
		{"the redirection of PowerShell", wide.String(), errs.ErrCorrupt, "PowerShell"},
		{"line breaks of Windows", strings.ReplaceAll(file, "\n", "\r\n"), errs.ErrCorrupt, "changed"},
		{"a later format", strings.Replace(file, `"format":1`, `"format":2`, 1), errs.ErrOutdated, "format 2"},
		{
			"a later feature level",
			strings.Replace(file, `"feature_level":1`, `"feature_level":99,"needs":"9.0.0"`, 1),
			errs.ErrOutdated, "Skiff 9.0.0",
		},
	} {
		if _, _, err := read(strings.NewReader(test.file)); !errors.Is(err, test.kind) || !strings.Contains(err.Error(), test.text) {
			t.Errorf("%s: %v, want %v about %q", test.name, err, test.kind, test.text)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(sample(f))
	f.Add([]byte(magic + "null}\n"))
	f.Fuzz(func(t *testing.T, file []byte) {
		m, _, err := read(bytes.NewReader(file))
		if err != nil {
			return
		}
		if line, _, _ := bytes.Cut(file, []byte("\n")); m.Format != format || !json.Valid(line) {
			t.Errorf("accepted an invalid header: %+v", m)
		}
	})
}

// failingWriter fails one call of Write, after a number of successful calls.
type failingWriter struct{ after int }

func (w *failingWriter) Write(b []byte) (int, error) {
	if w.after--; w.after == -1 {
		return 0, io.ErrShortWrite
	}
	return len(b), nil
}

// Write never reports success for a backup that is incomplete, or whose format it does not know.
func TestFailedWrite(t *testing.T) {
	const manifest = magic + `{"format":1}}`
	lost := errors.New("connection lost")
	for _, test := range []struct {
		name, manifest string
		file           io.Writer
		fetchErr, want error
	}{
		{"no failure", manifest, io.Discard, nil, nil},
		{"a damaged manifest", magic + `{"format":1,"index":"x"}}`, io.Discard, nil, errs.ErrCorrupt},
		{"a later format", magic + `{"format":2}}`, io.Discard, nil, errs.ErrOutdated},
		{"the second piece is lost", manifest, io.Discard, lost, lost},
		{"the manifest is not written", manifest, &failingWriter{after: 0}, nil, io.ErrShortWrite},
		{"the state is not written", manifest, &failingWriter{after: 1}, nil, io.ErrShortWrite},
	} {
		_, err := Write(t.Context(), test.file, func(_ context.Context, after []byte) (Piece, error) {
			if len(after) > 0 {
				return Piece{}, test.fetchErr
			}
			return Piece{Manifest: []byte(test.manifest), Part: storage.Part{Last: []byte("k")}}, nil
		})
		if !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, err, test.want)
		}
	}
}
