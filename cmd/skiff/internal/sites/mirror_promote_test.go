package sites_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// want runs a command, and checks its exit code and texts on its standard error.
func (s twoSites) want(code int, args []string, texts ...string) {
	s.t.Helper()
	r := s.run(s.t.Context(), args...)
	if r.Code != code {
		s.t.Fatalf("%q: got %+v, want exit code %d", args, r, code)
	}
	for _, text := range texts {
		if !strings.Contains(r.Stderr, text) {
			s.t.Errorf("%q: got %q, want text with %q", args, r.Stderr, text)
		}
	}
}

func TestPromoteKeepsDeadlines(t *testing.T) {
	testmode.OnlyFull(t)
	withTwoSites(t, func(s twoSites) {
		source, target := s.source.Address(0), s.target.Address(0)
		s.ok("put", "session", "v", "--ttl", "10m", "--node", source)
		s.ok("put", "code", "v", "--ttl", "1m", "--node", source)
		s.ok("mirror", "--from", source, "--to", target, "--once")
		time.Sleep(2 * time.Minute)

		s.want(2, []string{"mirror", "promote", "--yes", "--to", target, "--ttl", "none"}, "needs --to-dir")
		s.want(0, []string{"mirror", "promote", "--yes", "--to", target}, "1 keys expire", "deleted 1 keys")
		s.ok("has", "session", "--node", target)
		time.Sleep(10 * time.Minute)
		if got, want := s.ok("scan", "--node", target), "k\tsource\n"; got != want {
			s.t.Errorf("the promoted copy has %q, want %q", got, want)
		}
	})
}

func TestPromoteDirectoryWithDeadlines(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		defer time.Sleep(2 * time.Second) // goleveldb's buffer pool exits a second after Close
		dir := filepath.Join(s.t.TempDir(), "reports")
		s.ok("put", "session", "v", "--ttl", "10m", "--node", s.source.Address(0))
		s.ok("mirror", "--from", s.source.Address(0), "--to-dir", dir, "--once")

		promote := []string{"mirror", "promote", "--yes", "--to-dir", dir}
		s.want(1, promote, "1 of them", "--ttl none")
		s.want(0, append(promote, "--ttl", "none"), "1 keys with a TTL or a lease are now permanent")
	})
}

// A cleanup job has deleted *.log, and with it the latest writes and the mirror's position.
func TestPromoteDirectoryWithoutJournal(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		defer time.Sleep(2 * time.Second) // goleveldb's buffer pool exits a second after Close
		dir := filepath.Join(s.t.TempDir(), "reports")
		catchUp := []string{"mirror", "--from", s.source.Address(0), "--to-dir", dir, "--once"}
		s.ok(catchUp...)
		s.ok("put", "latest", "v", "--node", s.source.Address(0))
		s.ok(catchUp...)
		journals, _ := filepath.Glob(filepath.Join(dir, "*.log"))
		require.NoError(s.t, os.Remove(journals[0]))

		promote := []string{"mirror", "promote", "--yes", "--to-dir", dir}
		s.want(1, promote, "is missing", "run the mirror again")
		s.want(1, []string{"mirror", "status", "--to-dir", dir}, "is missing") // it must not erase the evidence
		s.want(1, promote, "is missing")

		s.want(0, catchUp, "has lost its *.log")
		s.ok(promote...)
		s.ok("load", "--leveldb", dir, "--node", s.target.Address(0))
		s.ok("has", "latest", "--node", s.target.Address(0))
	})
}
