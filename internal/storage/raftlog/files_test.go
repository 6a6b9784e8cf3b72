package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A corrupt or missing term or vote is detected.
func TestDamagedTermAndVote(t *testing.T) {
	for name, damage := range map[string]func(*bbolt.Bucket) error{
		"value":       func(b *bbolt.Bucket) error { return b.Put([]byte("CurrentTerm"), make([]byte, 12)) },
		"no checksum": func(b *bbolt.Bucket) error { return b.Put([]byte("CurrentTerm"), make([]byte, 8)) },
		"empty":       func(b *bbolt.Bucket) error { return b.Put([]byte("CurrentTerm"), nil) },
		"another key": func(b *bbolt.Bucket) error {
			return errors.Join(b.Put([]byte("CurrentTern"), b.Get([]byte("CurrentTerm"))), b.Delete([]byte("CurrentTerm")))
		},
		"another bucket": func(b *bbolt.Bucket) error {
			_, err := b.Tx().CreateBucket([]byte("cong"))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := openKind(t, dir, Bolt)
			require.NoError(t, s.stable.SetUint64([]byte("CurrentTerm"), 7))
			require.NoError(t, s.stable.Set([]byte("LastVoteCand"), []byte("/ip4/10.0.0.1/tcp/1")))
			require.NoError(t, s.Close())
			s = openKind(t, dir, Bolt)
			if term, err := s.stable.GetUint64([]byte("CurrentTerm")); err != nil || term != 7 {
				t.Errorf("term %d, %v, want 7", term, err)
			}
			if vote, err := s.stable.Get([]byte("LastVoteCand")); err != nil || string(vote) != "/ip4/10.0.0.1/tcp/1" {
				t.Errorf("vote %q, %v, want /ip4/10.0.0.1/tcp/1", vote, err)
			}
			if _, err := s.stable.Get([]byte("LastVoteTerm")); err == nil || err.Error() != "not found" {
				t.Errorf("of what was not stored: %v, and raft wants another text", err)
			}
			require.NoError(t, s.Close())

			path := filepath.Join(dir, stableFile)
			db, err := bbolt.Open(path, 0o600, nil)
			require.NoError(t, err)
			require.NoError(t, db.Update(func(tx *bbolt.Tx) error { return damage(tx.Bucket([]byte(bucketConf))) }))
			require.NoError(t, db.Close())
			_, err = Open(func() (*Stores, error) { return OpenDir(dir, Bolt) }, Config{})
			wantCorrupt(t, err, path)
		})
	}
}

// Corrupt files are rejected before bbolt opens them. bbolt would panic on some corruption, and
// leave the file locked.
func TestDamagedFilesAreNotOpened(t *testing.T) {
	for _, file := range []string{stableFile, "log.db"} {
		dir := t.TempDir()
		s := openKind(t, dir, Bolt)
		logtest.Fill(t, s, span{1, 20, 1})
		require.NoError(t, s.Close())

		path := filepath.Join(dir, file)
		sound, err := os.ReadFile(path)
		require.NoError(t, err)
		damaged := append([]byte(nil), sound...)
		for page := 2 * os.Getpagesize(); page < len(damaged); page += os.Getpagesize() {
			damaged[page] ^= 1 // the page's id
		}
		require.NoError(t, os.WriteFile(path, damaged, 0o600))

		_, err = Open(func() (*Stores, error) { return OpenDir(dir, Bolt) }, Config{})
		wantCorrupt(t, err, path)

		require.NoError(t, os.WriteFile(path, sound, 0o600)) // as if restored from a backup
		s = openKind(t, dir, Bolt)
		if got := logtest.Spans(t, s); len(got) != 1 || got[0] != (span{1, 20, 1}) {
			t.Errorf("then the log is %v, want entries 1 to 20 of term 1", got)
		}
	}
}

// Removed entries are no longer returned. raft-wal would return them as long as their segment
// exists.
func TestRemovedEntriesAreDeleted(t *testing.T) {
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			log := openKind(t, t.TempDir(), kind)
			require.NoError(t, log.StoreLogs(span{1, 20, 1}.Entries()))
			require.NoError(t, log.DeleteRange(1, 10))
			for index := uint64(1); index <= 20; index++ {
				err := log.GetLog(index, new(raft.Log))
				if removed := errors.Is(err, raft.ErrLogNotFound); removed != (index <= 10) {
					t.Errorf("entry %d: %v, want ErrLogNotFound exactly for the entries up to 10", index, err)
				}
			}
		})
	}
}

// A truncation fails halfway: the metadata already omits the log's tail, but the next segment
// cannot be created. The log can be reopened, and has either its old or its new last index.
func TestInterruptedRemoval(t *testing.T) {
	dir := t.TempDir()
	open := func() *Stores {
		s, err := OpenDir(dir, WAL)
		require.NoError(t, err)
		return s
	}
	s := open()
	logtest.Fill(t, s.Log, logtest.Span{1, 10, 1})
	for id := range 4 { // ids that the next segment could have
		require.NoError(t, os.WriteFile(filepath.Join(dir, "wal", fmt.Sprintf("%020d-%016x.wal", 6, id)), nil, 0o600))
	}
	if err := s.Log.DeleteRange(6, 10); err == nil {
		t.Fatal("the next file can be made")
	}
	require.NoError(t, s.Close())
	s = open()
	defer s.Close()
	if last, err := s.Log.LastIndex(); err != nil || last != 5 && last != 10 {
		t.Errorf("the log ends at %d, %v, want 5 or 10", last, err)
	}
}

// A crash between the two writes of a node's first vote leaves no vote, and no error.
func TestInterruptedFirstVote(t *testing.T) {
	for _, kind := range []Kind{WAL, Bolt} {
		l := openKind(t, t.TempDir(), kind)
		require.NoError(t, l.stable.SetUint64(keyLastVoteTerm, 2))
		if term, candidate, err := l.Vote(); term != 0 || candidate != nil || err != nil {
			t.Errorf("%v: Vote() = %d, %q, %v, want no vote", kind, term, candidate, err)
		}
		require.NoError(t, l.Close())
	}
}

// bbolt returns a failure to grow a new file only as text. That is no corruption.
func TestFullDiskAtOpenIsNoDamage(t *testing.T) {
	err := openError("stable.db", errors.New("file sync error: sync stable.db: no space left on device"))
	if errors.Is(err, errs.ErrCorrupt) || !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %v, want ENOSPC and no ErrCorrupt", err)
	}
}

// bbolt creates a file with one write of four pages. A kill or a full disk can cut that write short.
func TestUnfinishedFilesCountAsEmpty(t *testing.T) {
	for _, file := range []string{stableFile, "log.db"} {
		for pages := 1; pages < 4; pages++ {
			t.Run(fmt.Sprint(file, "/", pages), func(t *testing.T) {
				dir := t.TempDir()
				path := filepath.Join(dir, file)
				db, err := bbolt.Open(path, 0o600, nil)
				require.NoError(t, err)
				require.NoError(t, db.Close())
				require.NoError(t, os.Truncate(path, int64(pages*os.Getpagesize())))

				report := func(file string, err error) { t.Errorf("%s: %v", file, err) }
				_, err = ReadTerm(t.Context(), dir, report)
				require.NoError(t, err)
				log, err := OpenReadOnly(t.Context(), dir, Bolt, report)
				require.NoError(t, err)
				require.NoError(t, log.Close())

				s := openKind(t, dir, Bolt)
				logtest.Fill(t, s, span{1, 20, 1})
				require.NoError(t, s.stable.SetUint64(keyCurrentTerm, 7))
				require.NoError(t, s.Close())
			})
		}
	}
}

// A power cut can store the size of a new file without its content.
func TestFirstFileOfZerosCountsAsEmpty(t *testing.T) {
	for _, file := range []string{stableFile, "log.db"} {
		t.Run(file, func(t *testing.T) {
			dir := t.TempDir()
			require.NoError(t, openKind(t, dir, Bolt).Close())
			require.NoError(t, os.Remove(LogPath(dir, Bolt))) // it is created last
			require.NoError(t, os.WriteFile(filepath.Join(dir, file), make([]byte, 4*os.Getpagesize()), 0o600))

			report := func(file string, err error) { t.Errorf("%s: %v", file, err) }
			_, err := ReadTerm(t.Context(), dir, report)
			require.NoError(t, err)
			log, err := OpenReadOnly(t.Context(), dir, Bolt, report)
			require.NoError(t, err)
			require.NoError(t, log.Close())

			s := openKind(t, dir, Bolt)
			logtest.Fill(t, s, span{1, 20, 1})
			require.NoError(t, s.Close())
		})
	}
}

// A file that has grown has had a commit.
func TestLargerFileOfZerosIsCorrupt(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(StablePath(dir), make([]byte, 8*os.Getpagesize()), 0o600))

	_, err := Open(func() (*Stores, error) { return OpenDir(dir, Bolt) }, Config{})

	wantCorrupt(t, err, StablePath(dir))
}

// Beside a log or a term, a file of zeros may have held a vote or entries.
func TestLaterFileOfZerosIsCorrupt(t *testing.T) {
	for _, test := range []struct {
		kind Kind
		file string
	}{
		{kind: WAL, file: stableFile},
		{kind: Bolt, file: stableFile},
		{kind: Bolt, file: "log.db"},
	} {
		dir := t.TempDir()
		s := openKind(t, dir, test.kind)
		require.NoError(t, errors.Join(s.stable.SetUint64(keyCurrentTerm, 7), s.Close()))
		path := filepath.Join(dir, test.file)
		require.NoError(t, os.WriteFile(path, make([]byte, 4*os.Getpagesize()), 0o600))

		_, err := Open(func() (*Stores, error) { return OpenDir(dir, test.kind) }, Config{})

		wantCorrupt(t, err, path)
	}
}

// A file that has had a commit may have held a vote or entries, so the same length is corruption.
func TestTruncatedFilesAreCorrupt(t *testing.T) {
	for _, file := range []string{stableFile, "log.db"} {
		dir := t.TempDir()
		require.NoError(t, openKind(t, dir, Bolt).Close())
		path := filepath.Join(dir, file)
		require.NoError(t, os.Truncate(path, int64(os.Getpagesize())))

		_, err := Open(func() (*Stores, error) { return OpenDir(dir, Bolt) }, Config{})

		wantCorrupt(t, err, path)
	}
}
