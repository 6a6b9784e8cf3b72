package data_test

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// undoSite is a simulated cluster with a backup file.
type undoSite struct {
	*skifftest.Cluster
	t      *testing.T
	db     *skiff.DB
	backup string
}

// withUndoSite runs a test on three nodes. Their low limits give an undo seven keys per batch.
func withUndoSite(t *testing.T, test func(s *undoSite)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			clustertest.ManualSnapshots(o)
			o.MaxReadSet = 2000
		}))
		test(&undoSite{c, t, c.Client(), filepath.Join(t.TempDir(), "cluster.skiff")})
	})
}

// run runs a command on the backup file. It splits flags at spaces, so they must contain no path:
// BACKUP stands for that of the backup file.
func (s *undoSite) run(ctx context.Context, stdin io.Reader, command, flags string) clitest.Result {
	args := []string{command, s.backup, "--node", s.Address(0) + "," + s.Address(1) + "," + s.Address(2)}
	for flag := range strings.FieldsSeq(flags) {
		args = append(args, strings.ReplaceAll(flag, "BACKUP", s.backup))
	}
	return clitest.RunOn(ctx, skiff.DialOptions{Transport: s.Transport("cli"), TLS: s.TLS("cli")}, stdin, args...)
}

// want runs a command on the backup file, and checks its exit code and a part of its standard error.
func (s *undoSite) want(code int, stderr, command, flags string, args ...any) (stdout string) {
	s.t.Helper()
	r := s.run(s.t.Context(), strings.NewReader("no\n"), command, fmt.Sprintf(flags, args...))
	if r.Code != code || !strings.Contains(r.Stderr, stderr) {
		s.t.Fatalf("got %+v, want exit code %d and %q", r, code, stderr)
	}
	return r.Stdout
}

// write commits changes such as "key=value", or "key" for a deletion, and returns their version.
func (s *undoSite) write(changes ...string) uint64 {
	batch := new(leveldb.Batch)
	for _, change := range changes {
		if key, value, isPut := strings.Cut(change, "="); isPut {
			batch.Put([]byte(key), []byte(value))
		} else {
			batch.Delete([]byte(key))
		}
	}
	version, err := s.db.WriteIf(s.t.Context(), batch)
	if err != nil {
		s.t.Error(err)
	}
	return version
}

func (s *undoSite) wantPairs(want ...string) {
	s.t.Helper()
	clustertest.WantPairs(s.t, s.db, nil, want...)
}

func (s *undoSite) wantNoPlan() {
	s.t.Helper()
	if left, _ := filepath.Glob(s.backup + ".*"); len(left) > 0 {
		s.t.Errorf("these files are left: %q", left)
	}
}

func (s *undoSite) truncateLogs() {
	for range 3 {
		s.write("filler")
	}
	for i := range 3 {
		s.Settle(i)
		require.NoError(s.t, s.Node(i).Snapshot(s.t.Context()))
	}
}

func TestUndo(t *testing.T) {
	withUndoSite(t, func(s *undoSite) {
		t := s.t
		lease, err := s.db.Leases().Grant(t.Context(), time.Hour)
		require.NoError(t, err)
		clustertest.MustPut(t, s.db.Leases().DB(lease.ID), "a/session", "1")
		clustertest.MustPut(t, s.db.WithTTL(time.Hour), "a/empty", "loses its TTL")
		s.write("a/empty=", "a/later=1", "a/same=1", "b/\xff=1", "c=1")
		s.want(0, "", "backup", "")
		s.write("b/\xff=2")
		time.Sleep(time.Minute)
		mistake := s.write("a/empty", "a/later", "a/new=x", "a/same=1", "a/session", "b/\xff=x", "c=x")
		s.write("a/later=3")

		const prefixes = "--prefix a/ --prefix b/ --prefix a/s "
		for filter, want := range map[string]int{
			"": 3, "--since 30s": 2, "--until 30s": 1, "--min-keys 2": 1, "--since 2100-01-01T00:00:00Z": 0,
		} {
			var commits []struct{ Puts, Deletes int }
			clitest.Unmarshal(t, s.want(0, "", "undo", prefixes+"-o json %s", filter), &commits)
			if len(commits) != want {
				t.Errorf("%s: got %v, want %d commits", filter, commits, want)
			}
		}
		if list := s.want(0, "", "undo", prefixes); !regexp.MustCompile(fmt.Sprint(mistake, ` +\S+ +3 +3  "a/empty"`)).MatchString(list) {
			t.Errorf("the list lacks the mistake:\n%s", list)
		}
		want := `ACTION KEY restore "a/empty" newer "a/later" delete "a/new" done "a/same" leased "a/session" restore "b/\xff"`
		if got := s.want(0, "changed 6 keys", "undo", prefixes+"--from %d --dry-run", mistake); strings.Join(strings.Fields(got), " ") != want {
			t.Errorf("got\n%swant %s", got, want)
		}
		s.want(1, "not confirmed", "undo", prefixes+"--from %d", mistake)
		s.wantPairs("a/later=3", "a/new=x", "a/same=1", "b/\xff=x", "c=x")
		s.wantNoPlan()

		if got := s.want(0, "complete", "undo", prefixes+"--from %d --yes", mistake); got !=
			"ACTION   KEY\nnewer    \"a/later\"\nleased   \"a/session\"\n" {
			t.Errorf("got\n%swant the keys that stay", got)
		}
		s.wantPairs("a/empty=", "a/later=3", "a/same=1", "b/\xff=2", "c=x")
		s.want(0, "4  done", "undo", "--from %d --yes --revive", mistake)
		s.wantPairs("a/empty=", "a/later=3", "a/same=1", "a/session=1", "b/\xff=2", "c=1")
		s.wantNoPlan()
	})
}

func TestUndoRemovesAMistakenTTL(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		s.write("k=1")
		s.want(0, "", "backup", "")
		clustertest.MustPut(s.t, s.db.WithTTL(time.Minute), "k", "1")
		mistake := s.write("other=x")
		s.want(0, "nothing to undo", "undo", "--yes --prefix typo --from %d", mistake)
		s.wantNoPlan()
		_, version, err := s.db.GetVersioned(s.t.Context(), []byte("k"))
		require.NoError(s.t, err)
		s.want(0, "complete", "undo", "--yes --from %d --to %d", version, mistake)
		time.Sleep(2 * time.Minute)
		s.wantPairs("k=1")
	})
}

// An undo restores deadlines by the cluster's clock, which here differs from the command's.
func TestUndoKeepsDeadlines(t *testing.T) {
	testmode.OnlyFull(t)
	for _, ahead := range []time.Duration{-time.Hour, time.Hour} {
		t.Run(ahead.String(), func(t *testing.T) {
			withUndoSite(t, func(s *undoSite) {
				for _, i := range s.Members() {
					s.SetClock(i, ahead)
				}
				time.Sleep(61 * time.Second) // the leader reads the clocks once a minute
				undoDeadlines(s)
			})
		})
	}
}

func undoDeadlines(s *undoSite) {
	t, ctx := s.t, s.t.Context()
	lease, err := s.db.Leases().Grant(ctx, 5*time.Minute)
	require.NoError(t, err)
	clustertest.MustPut(t, s.db.Leases().DB(lease.ID), "service", "1")
	clustertest.MustPut(t, s.db.WithTTL(5*time.Minute), "backed-up", "1")
	clustertest.MustPut(t, s.db.WithTTL(5*time.Minute), "same", "1")
	s.want(0, "", "backup", "")

	clustertest.MustPut(t, s.db.KeepTTL(), "backed-up", "2")
	clustertest.MustPut(t, s.db.WithTTL(5*time.Minute), "later", "1")
	clustertest.MustPut(t, s.db.WithTTL(30*time.Second), "token", "1")
	expiries := func() (all []skiff.Expiry) {
		for _, key := range []string{"backed-up", "later", "same", "service"} {
			e, err := s.db.Expiry(ctx, []byte(key))
			require.NoError(t, err)
			all = append(all, e)
		}
		return all
	}
	want := expiries()

	from := s.write("backed-up", "later=x", "same=1", "token")
	clustertest.MustPut(t, s.db.KeepTTL(), "service", "x")
	to := s.write("other")
	time.Sleep(time.Minute)
	if got := s.want(0, "1  expired", "undo", "--yes --from %d --to %d", from, to); !strings.Contains(got, `expired  "token"`) {
		t.Errorf("got\n%swant the token to stay expired", got)
	}
	if got := expiries(); !slices.Equal(got, want) {
		t.Errorf("got the expiries %v, want %v", got, want)
	}

	time.Sleep(3 * time.Minute)
	s.wantPairs("backed-up=2", "later=1", "same=1", "service=1")
	time.Sleep(2 * time.Minute)
	s.wantPairs()
}

func TestUndoRefusesUnusableBackups(t *testing.T) {
	testmode.OnlyFull(t)
	for reason, spoil := range map[string]func(s *undoSite){
		"another checksum": func(s *undoSite) {
			content, err := os.ReadFile(s.backup)
			require.NoError(s.t, err)
			content[len(content)-1]++
			clitest.Write(s.t, s.backup, string(content))
		},
		"no backup": func(s *undoSite) { clitest.Write(s.t, s.backup, "text\n") },
		"another cluster": func(s *undoSite) {
			require.NoError(s.t, os.Remove(s.backup)) // or the command keeps it under a second name
			(&undoSite{skifftest.New(s.t, 3), s.t, nil, s.backup}).want(0, "", "backup", "")
		},
		"not older":         func(s *undoSite) { s.want(0, "", "backup", "") },
		"no longer reaches": (*undoSite).truncateLogs,
	} {
		t.Run(reason, func(t *testing.T) {
			withUndoSite(t, func(s *undoSite) {
				s.write("k=1")
				s.want(0, "", "backup", "")
				mistake := s.write("k=x")
				spoil(s)
				s.want(1, reason, "undo", "--yes --from %d", mistake)
				s.want(1, "Copy lost keys back", "undo", "--dry-run --from %d", mistake)
				s.wantPairs("k=x")
				s.wantNoPlan()
			})
		})
	}
}

func TestUndoUsage(t *testing.T) {
	withUndoSite(t, func(s *undoSite) {
		for flags, want := range map[string]string{
			"--to 5": "with --from", "--yes": "with --from", "--from 5 --to 4": "is before", "--from 5 --since 1m": "only the list",
			"--prefix=": "is empty", "--since noon": "such as 15m", "--from 99999": "does not exist yet",
		} {
			s.want(2, want, "undo", "%s", flags)
		}
	})
}

// slowAnswer calls a function while the user is asked, and then answers "yes".
type slowAnswer func()

func (meanwhile slowAnswer) Read(b []byte) (int, error) { meanwhile(); return copy(b, "yes\n"), nil }

func TestUndoKeepsWritesDuringTheQuestion(t *testing.T) {
	withUndoSite(t, func(s *undoSite) {
		s.write("a=1", "b=1", "c=1")
		s.want(0, "", "backup", "")
		s.run(s.t.Context(), slowAnswer(func() { s.write("a=2", "b") }), "undo", fmt.Sprint("--from ", s.write("a", "b", "c")))
		s.wantPairs("a=2", "c=1")
	})
}

func TestUndoResumesWithoutHistoryAndBackup(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		var keys, pairs []string
		for i := range 70 {
			keys, pairs = append(keys, fmt.Sprintf("%02d", i)), append(pairs, fmt.Sprintf("%02d=1", i))
		}
		s.write(pairs...)
		s.want(0, "", "backup", "")
		mistake := s.write(keys...)

		s.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
		ctx, interrupt := context.WithCancel(s.t.Context())
		go func() {
			defer interrupt()
			clustertest.Until(s.t, "the third batch", func() bool { found, _ := s.db.Has([]byte(keys[20]), nil); return found })
		}()
		if r := s.run(ctx, nil, "undo", fmt.Sprint("--yes --from ", mistake)); !strings.Contains(r.Stderr, "the same command resumes") {
			s.t.Fatalf("got %+v, want an interrupted undo", r)
		}
		if info, err := os.Stat(s.backup + ".undo"); err != nil || info.Mode().Perm() != 0o600 {
			s.t.Fatalf("got %v, %v, want a private plan", info, err)
		}

		pairs[69] = "69=newer"
		s.write(keys[0], pairs[69])
		s.truncateLogs()
		require.NoError(s.t, os.Remove(s.backup))

		s.want(2, "unfinished undo", "undo", "--yes --prefix 0 --from %d", mistake)
		s.want(0, "2  newer", "undo", "--yes --from %d", mistake)
		s.wantPairs(pairs[1:]...)
		s.wantNoPlan()
	})
}

// undoModel maps each key to its last change, in the format of undoSite.write.
type undoModel map[string]string

// writeRandom commits random changes, and returns their version.
func (m undoModel) writeRandom(s *undoSite, r *rand.Rand, n int, mayDelete bool) uint64 {
	changes := make([]string, n)
	for i := range changes {
		key := fmt.Sprintf("%c/%02d", 'a'+r.IntN(3), r.IntN(60))
		changes[i] = key
		if !mayDelete || r.IntN(2) == 0 {
			changes[i] += "=" + strings.Repeat("v", r.IntN(20))
		}
		m[key] = changes[i]
	}
	return s.write(changes...)
}

// The result is as if the mistake had touched no key under the prefixes. Other clients write before,
// between and during the attempts, and the leader crashes.
func TestUndoAgainstAModel(t *testing.T) {
	seeds := testmode.Sample[uint64](1, 6)
	if testmode.Deep() {
		seeds = 200
	}

	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			withUndoSite(t, func(s *undoSite) {
				r, model, mistake := rand.New(rand.NewPCG(seed, 0)), undoModel{}, undoModel{}
				model.writeRandom(s, r, 200, true)
				s.want(0, "", "backup", "")
				for range r.IntN(4) {
					model.writeRandom(s, r, 40, true)
				}

				flags := fmt.Sprintf("--yes --prefix a/ --prefix c/ --from %d --to %d",
					mistake.writeRandom(s, r, 150, true), mistake.writeRandom(s, r, 50, true))
				maps.DeleteFunc(mistake, func(key, _ string) bool { return key[0] != 'b' })
				maps.Copy(model, mistake)

				s.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond})
				for attempt := 1; !s.attemptUndo(r, model, flags, attempt); attempt++ {
					time.Sleep(5 * time.Second) // the interrupted write has committed, or never will
					model.writeRandom(s, r, 5, true)
				}

				s.wantPairs(slices.DeleteFunc(slices.Sorted(maps.Values(model)),
					func(change string) bool { return !strings.Contains(change, "=") })...)
				s.wantNoPlan()
			})
		})
	}
}

// attemptUndo runs an undo beside a writer, and reports whether it has succeeded. Each attempt has
// more time.
func (s *undoSite) attemptUndo(r *rand.Rand, model undoModel, flags string, attempt int) bool {
	limit := time.Duration(attempt*(200+r.IntN(400))) * time.Millisecond
	ctx, interrupt := context.WithTimeout(s.t.Context(), limit)
	var others sync.WaitGroup
	defer others.Wait()
	defer interrupt()
	crashAt, leader := time.Duration(r.Int64N(int64(limit))), s.WaitLeader()
	if attempt%2 == 0 {
		others.Go(func() { time.Sleep(crashAt); s.Kill(leader); time.Sleep(time.Second); s.Restart(leader) })
	}
	others.Go(func() {
		for syncutil.Sleep(ctx, 100*time.Millisecond) {
			model.writeRandom(s, r, 1, false /* a second deletion may lose the race */)
		}
	})
	result := s.run(ctx, nil, "undo", flags)
	if deadline, _ := ctx.Deadline(); result.Code != 0 && time.Until(deadline) > limit/5 {
		s.t.Fatalf("the undo has failed before its interruption: %+v", result)
	}
	return result.Code == 0
}
