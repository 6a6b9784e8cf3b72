package clustertest

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// CompressedKeys returns the user keys whose values are stored compressed, separated by spaces.
func CompressedKeys(t *testing.T, db *skiff.DB) string {
	var file bytes.Buffer
	_, err := db.Cluster().Backup(t.Context(), &file)
	require.NoError(t, err)

	var keys []string
	r, err := backup.NewReader(&file)
	for err == nil {
		err = r.Next(func(key, stored []byte) error {
			if !keyspace.Users.Has(key) {
				return nil
			}
			_, h, err := storage.DecodeValue(stored)
			if h.Compressed {
				keys = append(keys, string(keyspace.Users.Key(key)))
			}
			return err
		})
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return strings.Join(keys, " ")
}
