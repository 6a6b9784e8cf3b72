package recovery_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

// The simulated disk behaves like a real directory.
func TestDiskInMemoryMatchesDirectory(t *testing.T) {
	t.Parallel()
	onDir, err := storage.NewDirRoot(t.TempDir())
	require.NoError(t, err)
	want := useRoot(t, onDir)

	volume, err := simdisk.New(1).Open(clustertest.SingleNodeAddr, string(skiff.LogStoreBolt))
	require.NoError(t, err)
	defer volume.Close()
	inMemory, err := volume.State()
	require.NoError(t, err)
	if got := useRoot(t, inMemory); !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant, as in a directory:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// useRoot calls all methods of a root, and returns the results.
func useRoot(t *testing.T, root storage.Root) (notes []string) {
	t.Helper()
	note := func(what string, answers ...any) {
		for i, a := range answers {
			if err, ok := a.(error); ok {
				answers[i] = errors.Is(err, os.ErrNotExist)
			}
		}
		notes = append(notes, fmt.Sprint(append([]any{what}, answers...)...))
	}
	look := func() {
		states, err := root.List()
		slices.Sort(states)
		current, currentErr := root.Current()
		note("root", states, err, current, currentErr)
	}

	look()
	note("remove none", root.Remove("state-a"))
	note("set", root.SetCurrent("state-a"))
	look()
	for _, name := range []string{"state-a", "state-b"} {
		notes = append(notes, useFiles(t, root, name)...)
		look()
	}

	note("set again", root.SetCurrent("state-b"))
	note("remove", root.Remove("state-a"))
	look()

	files, err := root.Open("state-b")
	require.NoError(t, err)
	meta, err := files.GetMeta()
	note("meta", meta, err)
	require.NoError(t, files.Close())
	return notes
}

func useFiles(t *testing.T, root storage.Root, name string) (notes []string) {
	t.Helper()
	files, err := root.Open(name)
	require.NoError(t, err)
	if _, err := root.Open(name); err == nil {
		t.Error("a state is opened twice")
	}

	look := func() {
		fds, err := files.List(leveldb.TypeAll)
		require.NoError(t, err)
		slices.SortFunc(fds, func(a, b leveldb.FileDesc) int { return int(a.Type - b.Type) })
		meta, err := files.GetMeta()
		notes = append(notes, fmt.Sprint(fds, meta, errors.Is(err, os.ErrNotExist)))
	}

	look()
	manifest, table := leveldb.FileDesc{Type: leveldb.TypeManifest}, leveldb.FileDesc{Type: leveldb.TypeTable, Num: 1}
	require.NoError(t, files.SetMeta(manifest))
	look() // the manifest does not exist

	for _, text := range []string{"long text", "text"} {
		for _, fd := range []leveldb.FileDesc{manifest, table} {
			w, err := files.Create(fd)
			require.NoError(t, err)
			_, err = w.Write([]byte(text))
			require.NoError(t, errors.Join(err, w.Sync(), w.Close()))
		}
		r, err := files.Open(table)
		require.NoError(t, err)
		data, err := io.ReadAll(r)
		notes = append(notes, fmt.Sprint(string(data), errors.Join(err, r.Close())))
	}
	look()

	require.NoError(t, errors.Join(files.Remove(table), files.SyncDirEntries()))
	look()
	_, err = files.Open(table)
	notes = append(notes, fmt.Sprint(errors.Is(err, os.ErrNotExist), errors.Is(files.Remove(table), os.ErrNotExist)))
	require.NoError(t, files.Close())
	return notes
}
