package sites_test

import (
	"context"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// twoSites is a source that has the key "k", and a target cluster, on one simulated network.
type twoSites struct {
	t              *testing.T
	source, target *skifftest.Cluster
}

func withTwoSites(t *testing.T, test func(s twoSites)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		clusters := skifftest.NewGroups(t, 1, []string{"source", "target"})
		s := twoSites{t: t, source: clusters[0], target: clusters[1]}
		s.ok("put", "k", "source", "--node", s.source.Address(0))
		test(s)
	})
}

func (s twoSites) run(ctx context.Context, args ...string) clitest.Result {
	return clitest.RunOn(ctx, skiff.DialOptions{Transport: s.source.Transport("cli")}, nil, args...)
}

func (s twoSites) ok(args ...string) string {
	s.t.Helper()
	r := s.run(s.t.Context(), args...)
	if r.Code != 0 {
		s.t.Fatalf("%q: got %+v, want exit code 0", args, r)
	}
	return r.Stdout
}

// startMirror runs "skiff mirror" in the background, and interrupts it after five minutes.
func (s twoSites) startMirror(args ...string) <-chan clitest.Result {
	result := make(chan clitest.Result, 1)
	go func() {
		ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Minute)
		defer cancel()
		result <- s.run(ctx, append([]string{"mirror", "--from", s.source.Address(0)}, args...)...)
	}()
	return result
}

// The operator promotes the copy while a command with --replace waits for its next run.
func TestPromotionCancelsReplace(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name         string
		flags        string
		sourceIsDown bool // from before the command begins, until after the promotion
		promoteAfter time.Duration
	}{
		{name: "between two runs", flags: "--every 1m", promoteAfter: 10 * time.Second},
		{name: "before any run has succeeded", flags: "--every 1m", sourceIsDown: true, promoteAfter: 45 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			withTwoSites(t, func(s twoSites) {
				target := s.target.Address(0)
				s.ok("mirror", "--from", s.source.Address(0), "--to", target, "--once")
				if c.sourceIsDown {
					s.source.Stop(0)
				}

				result := s.startMirror(append(strings.Fields(c.flags), "--replace", "--to", target)...)
				time.Sleep(c.promoteAfter)
				s.ok("mirror", "promote", "--yes", "--to", target)
				s.ok("put", "k", "promoted", "--node", target)
				if c.sourceIsDown {
					s.source.Restart(0)
				}

				if r := <-result; r.Code != 1 || !strings.Contains(r.Stderr, "promoted") {
					s.t.Errorf("got %+v, want exit code 1 with 'promoted'", r)
				}
				if got, want := s.ok("scan", "--node", target), "k\tpromoted\n"; got != want {
					s.t.Errorf("the promoted copy has %q, want %q", got, want)
				}
			})
		})
	}
}

// A mirror of all keys waits for its source, and the operator promotes the copy of some of them.
func TestPromotionCancelsReplaceOfAWiderMirror(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		target := s.target.Address(0)
		s.ok("mirror", "--from", s.source.Address(0), "--prefix", "k", "--to", target, "--once")
		s.source.Stop(0)

		result := s.startMirror("--every", "1m", "--replace", "--to", target)
		time.Sleep(45 * time.Second)
		s.ok("mirror", "promote", "--yes", "--to", target)
		s.ok("put", "k", "promoted", "--node", target)
		s.source.Restart(0)

		if r := <-result; r.Code != 1 || !strings.Contains(r.Stderr, "no mirror has written") {
			s.t.Errorf("got %+v, want exit code 1 with 'no mirror has written'", r)
		}
		if got, want := s.ok("scan", "--node", target), "k\tpromoted\n"; got != want {
			s.t.Errorf("the promoted copy has %q, want %q", got, want)
		}
	})
}

// A failback waits for its source, and the operator calls it off.
func TestSecondPromotionCancelsReplace(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		target := s.target.Address(0)
		s.ok("mirror", "--from", s.source.Address(0), "--to", target, "--once")
		s.ok("mirror", "promote", "--yes", "--to", target)
		s.source.Stop(0)

		result := s.startMirror("--every", "1m", "--replace", "--to", target)
		time.Sleep(45 * time.Second)
		s.ok("mirror", "promote", "--yes", "--to", target)
		s.ok("put", "k", "promoted", "--node", target)
		s.source.Restart(0)

		if r := <-result; r.Code != 1 || !strings.Contains(r.Stderr, "was promoted") {
			s.t.Errorf("got %+v, want exit code 1 with 'was promoted'", r)
		}
		if got, want := s.ok("scan", "--node", target), "k\tpromoted\n"; got != want {
			s.t.Errorf("the promoted copy has %q, want %q", got, want)
		}
	})
}

// The command cannot reach the target from its start until after the promotion.
func TestPromotionOfAnUnreachableTargetCancelsReplace(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		target := s.target.Address(0)
		s.ok("mirror", "--from", s.source.Address(0), "--to", target, "--once")
		s.target.Stop(0)

		result := s.startMirror("--every", "1m", "--replace", "--to", target)
		time.Sleep(20 * time.Second) // the first attempt has timed out
		s.target.Restart(0)
		s.ok("mirror", "promote", "--yes", "--to", target)
		s.ok("put", "k", "promoted", "--node", target)

		if r := <-result; r.Code != 1 || !strings.Contains(r.Stderr, "was promoted") {
			s.t.Errorf("got %+v, want exit code 1 with 'was promoted'", r)
		}
		if got, want := s.ok("scan", "--node", target), "k\tpromoted\n"; got != want {
			s.t.Errorf("the promoted copy has %q, want %q", got, want)
		}
	})
}

// To fail back, the operator gives --replace after the promotion. That holds until the source is up.
func TestReplaceAfterPromotion(t *testing.T) {
	testmode.OnlyFull(t)
	withTwoSites(t, func(s twoSites) {
		target := s.target.Address(0)
		s.ok("mirror", "--from", s.source.Address(0), "--to", target, "--once")
		s.ok("mirror", "promote", "--yes", "--to", target)
		s.ok("put", "k", "promoted", "--node", target)
		s.source.Stop(0)

		result := s.startMirror("--every", "1m", "--replace", "--to", target)
		time.Sleep(2 * time.Minute)
		s.source.Restart(0)
		<-result

		if got, want := s.ok("scan", "--node", target), "k\tsource\n"; got != want {
			s.t.Errorf("the copy has %q, want %q", got, want)
		}
	})
}

// A promotion removes the metadata from a goleveldb. The next run finds data that no mirror has written.
func TestPromotionOfADirectoryCancelsReplace(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		dir := filepath.Join(s.t.TempDir(), "reports")
		result := s.startMirror("--every", "1m", "--replace", "--to-dir", dir)
		time.Sleep(10 * time.Second)

		s.ok("mirror", "promote", "--yes", "--to-dir", dir)
		db, err := leveldb.OpenFile(dir, nil)
		require.NoError(s.t, err)
		require.NoError(s.t, db.Put([]byte("k"), []byte("promoted"), nil))
		require.NoError(s.t, db.Close())

		if r := <-result; r.Code != 1 || !strings.Contains(r.Stderr, "no mirror has written") {
			s.t.Errorf("got %+v, want exit code 1 with 'no mirror has written'", r)
		}
		time.Sleep(2 * time.Second) // goleveldb's buffer pool exits a second after Close
	})
}

// A promoted goleveldb that equals its source becomes a copy again. That does not renew --replace.
func TestReplaceStaysCanceled(t *testing.T) {
	testmode.OnlyFull(t)
	withTwoSites(t, func(s twoSites) {
		dir := filepath.Join(s.t.TempDir(), "reports")
		result := s.startMirror("--every", "1m", "--replace", "--to-dir", dir)
		time.Sleep(10 * time.Second)
		s.ok("mirror", "promote", "--yes", "--to-dir", dir)
		time.Sleep(time.Minute) // the second run

		// Only a run with --replace compares the keys, and deletes this one.
		db, err := leveldb.OpenFile(dir, nil)
		require.NoError(s.t, err)
		require.NoError(s.t, db.Put([]byte("local"), nil, nil))
		require.NoError(s.t, db.Close())
		<-result

		db, err = leveldb.OpenFile(dir, nil)
		require.NoError(s.t, err)
		if found, err := db.Has([]byte("local"), nil); !found {
			s.t.Errorf("the key that was written after the promotion is gone (%v)", err)
		}
		require.NoError(s.t, db.Close())
		time.Sleep(2 * time.Second) // goleveldb's buffer pool exits a second after Close
	})
}

// The source loses a write long after the operator has given --merge or --replace. The command stops,
// and so does its restart by a supervisor.
func TestChoiceDoesNotCoverLaterRollback(t *testing.T) {
	t.Parallel()
	for _, choice := range []string{"--merge", "--replace"} {
		t.Run(choice, func(t *testing.T) {
			withTwoSites(t, func(s twoSites) {
				target := s.target.Address(0)
				s.source.Stop(0)
				s.source.CopyDisk(0)
				s.source.Restart(0)
				s.ok("put", "k", "today", "--node", s.source.Address(0))

				service := []string{"--every", "1m", choice, "--to", target}
				result := s.startMirror(service...)
				time.Sleep(30 * time.Second)
				s.source.Stop(0)
				s.source.PutBackDisk(0)
				s.source.Restart(0)

				s.wantStop(<-result, "was rolled back", "k\ttoday\n")
				s.wantStop(<-s.startMirror(service...), "was rolled back", "k\ttoday\n")
			})
		})
	}
}

// wantStop checks that a mirror has failed with a text, and what its target has.
func (s twoSites) wantStop(r clitest.Result, text, pairs string) {
	s.t.Helper()
	if r.Code != 1 || !strings.Contains(r.Stderr, text) {
		s.t.Errorf("got %+v, want exit code 1 with %q", r, text)
	}
	if got := s.ok("scan", "--node", s.target.Address(0)); got != pairs {
		s.t.Fatalf("the target has %q, want %q", got, pairs)
	}
}

// A supervisor restarts a mirror with --replace, which has exited because of a promotion.
func TestRestartDoesNotUndoPromotion(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		target := s.target.Address(0)
		result := s.startMirror("--replace", "--to", target)
		time.Sleep(10 * time.Second)
		s.ok("mirror", "promote", "--yes", "--to", target)
		s.ok("put", "k", "promoted", "--node", target)
		<-result

		r := <-s.startMirror("--replace", "--to", target)
		s.wantStop(r, "was promoted", "k\tpromoted\n")

		state := regexp.MustCompile(`--accept (\w+)`).FindStringSubmatch(r.Stderr)
		if state == nil || strings.Contains(r.Stderr, "Options") {
			s.t.Fatalf("got %q, want a value for --accept, and no name from Go", r.Stderr)
		}
		s.ok("mirror", "--from", s.source.Address(0), "--to", target, "--once", "--replace", "--accept", state[1])
		if got, want := s.ok("scan", "--node", target), "k\tsource\n"; got != want {
			s.t.Errorf("the copy has %q, want %q", got, want)
		}
	})
}

// The same for a goleveldb, from which the promotion has removed the mirror's metadata.
func TestRestartDoesNotUndoPromotionOfADirectory(t *testing.T) {
	withTwoSites(t, func(s twoSites) {
		defer time.Sleep(2 * time.Second) // goleveldb's buffer pool exits a second after Close
		dir := filepath.Join(s.t.TempDir(), "reports")
		service := []string{"mirror", "--from", s.source.Address(0), "--to-dir", dir, "--once", "--replace"}
		s.ok(service...)
		s.ok(service...)

		for range 2 { // the first --accept does not cover the second promotion
			s.ok("mirror", "promote", "--yes", "--to-dir", dir)
			r := s.run(s.t.Context(), service...)
			state := regexp.MustCompile(`was promoted.*--accept (\w+)`).FindStringSubmatch(r.Stderr)
			if r.Code != 1 || state == nil {
				s.t.Fatalf("got %+v, want exit code 1 and a value for --accept", r)
			}

			service = append(service, "--accept", state[1])
			s.ok(service...)
		}
	})
}
