package data_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A load keeps deadlines by the cluster's clock, which here differs from the command's.
func TestLoadKeepsDeadlines(t *testing.T) {
	testmode.OnlyFull(t)
	for _, command := range []string{"dump", "backup"} {
		t.Run(command, func(t *testing.T) {
			withUndoSite(t, func(s *undoSite) {
				for _, i := range s.Members() {
					s.SetClock(i, -time.Hour)
				}
				time.Sleep(61 * time.Second) // the leader reads the clocks once a minute
				loadDeadlines(s, command)
			})
		})
	}
}

func loadDeadlines(s *undoSite, command string) {
	t, ctx := s.t, s.t.Context()
	lease, err := s.db.Leases().Grant(ctx, time.Hour)
	require.NoError(t, err)
	clustertest.MustPut(t, s.db.Leases().DB(lease.ID), "service", "1")
	clustertest.MustPut(t, s.db.WithTTL(2*time.Minute), "session", "1")
	clustertest.MustPut(t, s.db.WithTTL(10*time.Second), "token", "1")
	s.write("user=1")
	deadline, err := s.db.Expiry(ctx, []byte("session"))
	require.NoError(t, err)
	s.want(0, "", command, "")
	time.Sleep(time.Minute)

	for _, flags := range []string{"", "--if-absent"} {
		s.write("service", "session", "user")
		s.want(0, "skipped 1 keys whose deadlines have passed\nskipped 1 keys that had a lease", "load", "%s", flags)
		s.wantPairs("session=1", "user=1")
		if got, err := s.db.Expiry(ctx, []byte("session")); got != deadline {
			t.Errorf("load %s: got the expiry %v, %v, want %v", flags, got, err, deadline)
		}
	}

	s.want(0, "", "load", "--revive")
	time.Sleep(90 * time.Second)
	s.wantPairs("service=1", "user=1")
}

func TestLoadOfExpiringRecords(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		clitest.Write(s.t, s.backup, `{"key":"old","value":"1","expires":"unknown"}
{"key":"twice","value":"1","expires":"2000-01-01T00:01:00Z"}
{"key":"twice","value":"2"}
{"key":"year","value":"1","expires":"2001-01-01T00:00:00Z"}
`)
		s.want(0, "1 keys with an unknown deadline are now permanent", "load", "")
		time.Sleep(2 * time.Minute)
		s.wantPairs("old=1", "twice=2", "year=1")

		s.want(0, "", "load", "--ttl 1s")
		time.Sleep(5 * time.Second)
		s.wantPairs()
		s.want(2, "", "load", "--ttl 0s")
		s.want(2, "without --ttl", "load", "--ttl keep")

		clitest.Write(s.t, s.backup, `{"key":"k","value":"1","expires":"soon"}`)
		s.want(1, `"expires" is "soon"`, "load", "")
	})
}

func TestDumpRefusesToDropDeadlines(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		clustertest.MustPut(s.t, s.db.WithTTL(time.Minute), "session", "1")
		s.want(1, "--ttl none", "dump", "--format tsv")

		for _, format := range []string{"tsv", "jsonl"} {
			s.want(0, "1 keys with a TTL or a lease are permanent", "dump", "--ttl none --format %s", format)
			s.want(0, "", "load", "--format %s", format)
			time.Sleep(2 * time.Minute)
			s.wantPairs("session=1")
			clustertest.MustPut(s.t, s.db.WithTTL(time.Minute), "session", "1")
		}
	})
}

// Loading a directory without --leveldb fails with a hint. The exit code is the same as for any
// unreadable file.
func TestLoadDirectory(t *testing.T) {
	t.Parallel()
	if r := clitest.Single(t).Run(t, "load", t.TempDir()); r.Code != 1 || !strings.Contains(r.Stderr, "--leveldb") {
		t.Errorf("got %+v, want exit code 1 and %q in stderr", r, "--leveldb")
	}
}

// Spreadsheets write blank rows after a table. A dump can contain the empty key, as its first
// record.
func TestEmptyRowsOfTSV(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	table := filepath.Join(t.TempDir(), "table.tsv")
	for content, want := range map[string]string{"a\t1\n\t\n\t\n": "a\t1\n", "\t\na\t1\n": "\t\na\t1\n"} {
		require.NoError(t, os.WriteFile(table, []byte(content), 0o600))
		c.Run(t, "del", "")
		c.OK(t, "load", table, "--format", "tsv")
		if got := c.OK(t, "scan"); got != want {
			t.Errorf("%q is loaded as %q, want %q", content, got, want)
		}
	}
}
