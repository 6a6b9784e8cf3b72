package main

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/leveldb"
)

// A scan that fails after some notes must not look like the complete list.
func TestFailedScanIsAnError(t *testing.T) {
	path := t.TempDir()
	db, err := leveldb.OpenFile(path, nil)
	require.NoError(t, err)
	for i := range 1000 { // several blocks
		require.NoError(t, db.Put(fmt.Appendf(nil, "%04d", i), []byte(rand.Text()), nil))
	}
	require.NoError(t, db.CompactRange(util.Range{}))
	require.NoError(t, db.Close())

	tables, err := filepath.Glob(filepath.Join(path, "*.ldb"))
	require.NoError(t, err)
	for _, name := range tables {
		content, err := os.ReadFile(name)
		require.NoError(t, err)
		content[len(content)/2]++
		require.NoError(t, os.WriteFile(name, content, 0o600))
	}

	db, err = leveldb.OpenFile(path, nil)
	require.NoError(t, err)
	defer db.Close()
	response := httptest.NewRecorder()
	handler(db, list).ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/", nil))
	if response.Code != http.StatusInternalServerError {
		t.Errorf("got the status %d with %d bytes, want 500", response.Code, response.Body.Len())
	}
}
