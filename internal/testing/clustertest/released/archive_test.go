package released_test

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// oldDataArchive contains the data directories of a three-node cluster, written by version 0.1.0.
// Never regenerate it: if the test fails, a node no longer works with its users' data. See
// data_test.go for the data of later releases.
const oldDataArchive = "testdata/cluster-0.1.0.tar.gz"

// oldDataOptions sets the options that keep the archives small.
func oldDataOptions(o *skiff.Options) {
	o.HeartbeatTimeout = time.Second
	o.StateOptions = &opt.Options{WriteBuffer: 64 << 10}
}

func prepareOldCluster(t *testing.T) *clustertest.Cluster {
	c := clustertest.Prepare(t, 3, oldDataOptions)
	c.ChangeNode = func(i int, o *skiff.Options) {
		if i == 2 {
			o.LogStore = skiff.LogStoreBolt
		}
	}
	return c
}

func TestDataOfEarlierVersions(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := prepareOldCluster(t)
		extract(t, oldDataArchive, c.Dir)
		for i := range c.Nodes {
			report, err := skiff.Check(t.Context(), filepath.Join(c.Dir, fmt.Sprint(i)))
			if err != nil || len(report.Problems) > 0 {
				t.Fatalf("node %d: got %v %v, want no problems", i, report.Problems, err)
			}
		}
		for i := range c.Nodes {
			c.Start(i)
		}
		c.WaitReady()
		for i := range c.Nodes {
			wantOldData(t, c.Node(i).DB())
		}
		c.Put(0, "new")
		c.WantSameState()
	})
}

const oldRecords = 500

func oldKey(i int) []byte { return fmt.Appendf(nil, "record/%04d", i) }

// oldValue returns a value whose length depends on i. Some are longer than a block of a table.
func oldValue(i int) []byte { return fmt.Appendf(nil, "%d%s", i, strings.Repeat("x", i*i%5000)) }

func wantOldData(t *testing.T, db *skiff.DB) {
	t.Helper()
	for i := range oldRecords {
		value, err := db.Get(oldKey(i), nil)
		switch {
		case i%10 == 0 && err == leveldb.ErrNotFound:
		case i%10 == 0:
			t.Fatalf("%s: got %d bytes, %v, want ErrNotFound", oldKey(i), len(value), err)
		case err != nil || string(value) != string(oldValue(i)):
			t.Fatalf("%s: got %d bytes, %v, want its value of %d bytes", oldKey(i), len(value), err, len(oldValue(i)))
		}
	}
	value, version, err := db.GetVersioned(clustertest.Context(t), []byte("count"))
	if err != nil || string(value) != fmt.Sprint(oldRecords*9/10) || version < oldRecords {
		t.Errorf("count is %q at version %d, %v, want %d at version %d or later",
			value, version, err, oldRecords*9/10, oldRecords)
	}
	if _, err := db.TimeOf(clustertest.Context(t), version); err != nil {
		t.Errorf("the time of version %d: %v", version, err)
	}
	if done, err := db.Extension("counter").Has([]byte("done"), nil); err != nil || !done {
		t.Errorf("the extension's key exists: %v, %v, want true", done, err)
	}
}

func extract(t *testing.T, archive, dir string) {
	t.Helper()
	f, err := os.Open(archive)
	require.NoError(t, err)
	defer func() { _ = f.Close() }()
	z, err := gzip.NewReader(f)
	require.NoError(t, err)
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err == io.EOF {
			return
		}
		require.NoError(t, err)
		require.NoError(t, extractOne(filepath.Join(dir, filepath.FromSlash(h.Name)), h, r))
	}
}

// extractOne extracts a file without writing its zeros, because log segments are mostly empty.
func extractOne(path string, h *tar.Header, r io.Reader) error {
	if h.Typeflag == tar.TypeDir {
		return os.MkdirAll(path, 0o700)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}

	block := make([]byte, 64<<10)
	zeros := string(make([]byte, len(block)))
	for at := int64(0); at < h.Size && err == nil; {
		var n int
		n, err = io.ReadFull(r, block)
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = nil
		}
		if err == nil && string(block[:n]) != zeros[:n] {
			_, err = f.WriteAt(block[:n], at)
		}
		at += int64(n)
	}
	return errors.Join(err, f.Truncate(h.Size), f.Close())
}
