package raftlog

import (
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
	"github.com/skiffdb/skiff/internal/storage/raftlog/portablebolt"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// boltOpener opens a file with one implementation.
type boltOpener func(t *testing.T, path string, options *bbolt.Options) boltFile

func withEachBolt(t *testing.T, test func(*testing.T, boltOpener)) {
	t.Run("default", func(t *testing.T) { test(t, mustOpenBolt) })
	t.Run("portable", func(t *testing.T) { test(t, mustOpenPortableBolt) })
}

// Both implementations write the same bytes, so each can read the other's files.
func TestBoltFormat(t *testing.T) { withEachBolt(t, testBoltFormat) }

func testBoltFormat(t *testing.T, open boltOpener) {
	path := filepath.Join(t.TempDir(), "log.db")
	entries := []*raft.Log{
		{
			Index:      300,
			Term:       7,
			Type:       raft.LogConfiguration,
			Data:       []byte("data"),
			Extensions: []byte{1, 2},
			AppendedAt: time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC),
		},
		{Index: 301, Term: 8},
	}

	s := open(t, path, boltOptions())
	require.NoError(t, s.StoreLogs(entries))
	require.NoError(t, s.SetUint64(keyCurrentTerm, 8))
	require.NoError(t, s.Set(keyLastVoteCandidate, []byte("a")))
	require.NoError(t, s.Close())

	db, err := bbolt.Open(path, 0o600, nil)
	require.NoError(t, err)
	var got []string
	require.NoError(t, db.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(name []byte, b *bbolt.Bucket) error {
			return b.ForEach(func(key, value []byte) error {
				got = append(got, fmt.Sprintf("%s %x %x", name, key, value))
				return nil
			})
		})
	}))

	want := []string{
		"conf 43757272656e745465726d 0000000000000008",
		"conf 4c617374566f746543616e64 61",
		"logs 000000000000012c 86aa417070656e6465644174af010000000ee0e92ca500000006ffffa444617461a464617461" +
			"aa457874656e73696f6e73a20102a5496e646578cd012ca45465726d07a45479706505",
		"logs 000000000000012d 86aa417070656e6465644174af01000000000000000000000000ffffa444617461c0" +
			"aa457874656e73696f6e73c0a5496e646578cd012da45465726d08a45479706500",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the file has\n%q, want\n%q", got, want)
	}
	require.NoError(t, db.Close())

	s = open(t, path, boltReadOnly())
	for _, want := range entries {
		other := []byte("of another entry")
		got := raft.Log{Data: other}
		if err := s.GetLog(want.Index, &got); err != nil || !reflect.DeepEqual(&got, want) {
			t.Errorf("%+v, %v, want %+v", got, err, want)
		}
		if string(other) != "of another entry" {
			t.Errorf("GetLog has overwritten the data of another entry with %q", other)
		}
	}
	if term, err := s.GetUint64(keyCurrentTerm); err != nil || term != 8 {
		t.Errorf("term %d, %v, want 8", term, err)
	}
	require.NoError(t, s.Close())
}

// A DeleteRange that spans many pages removes exactly the entries in its range.
func TestBoltDeleteRange(t *testing.T) { withEachBolt(t, testBoltDeleteRange) }

func testBoltDeleteRange(t *testing.T, open boltOpener) {
	for _, test := range []struct {
		first, last uint64
		want        []span
	}{
		{1, 2000, []span{{2001, 3000, 1}}},
		{0, 1, []span{{2, 3000, 1}}},
		{1000, 3005, []span{{1, 999, 1}}},
		{1, 3000, nil},
		{3001, 3009, []span{{1, 3000, 1}}},
	} {
		t.Run(fmt.Sprintf("%d to %d", test.first, test.last), func(t *testing.T) {
			s := open(t, filepath.Join(t.TempDir(), "log.db"), boltOptions())
			require.NoError(t, s.StoreLogs(span{1, 3000, 1}.Entries()))
			require.NoError(t, s.DeleteRange(test.first, test.last))
			if got := logtest.Spans(t, s); !slices.Equal(got, test.want) {
				t.Errorf("the log has %v, want %v", got, test.want)
			}
			require.NoError(t, s.Close())
		})
	}
}

// The first start may be interrupted after bbolt has created the file.
func TestBoltWithoutBuckets(t *testing.T) { withEachBolt(t, testBoltWithoutBuckets) }

func testBoltWithoutBuckets(t *testing.T, open boltOpener) {
	path := filepath.Join(t.TempDir(), "log.db")
	db, err := bbolt.Open(path, 0o600, nil)
	require.NoError(t, err)
	require.NoError(t, db.Close())
	s := open(t, path, boltReadOnly())
	if last, err := s.LastIndex(); err != nil || last != 0 {
		t.Errorf("the log ends at %d, %v, want 0", last, err)
	}
	if _, err := s.Get(keyCurrentTerm); !isNotFound(err) {
		t.Errorf("%v, want that there is no term", err)
	}
	require.NoError(t, s.Close())
}

func mustOpenBolt(t *testing.T, path string, options *bbolt.Options) boltFile {
	t.Helper()
	s, err := openBoltStore(path, options)
	require.NoError(t, err)
	return s
}

func mustOpenPortableBolt(t *testing.T, path string, options *bbolt.Options) boltFile {
	t.Helper()
	s, err := portablebolt.Open(path, options)
	require.NoError(t, err)
	return s
}
