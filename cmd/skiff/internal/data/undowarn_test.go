package data_test

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// wantWarning checks that an undo prints a text before it asks, and also with --yes.
func (s *undoSite) wantWarning(text, flags string, args ...any) {
	s.t.Helper()
	s.want(1, text, "undo", flags, args...)
	r := s.run(s.t.Context(), nil, "undo", fmt.Sprintf(flags+" --dry-run -o json", args...))
	if r.Code != 0 || r.Stderr != "" {
		s.t.Errorf("with JSON: got %+v, want no text on standard error", r)
	}
	s.want(0, text, "undo", flags+" --yes", args...)
}

// leavePlan interrupts an undo after it has saved its plan, and before its first write.
func (s *undoSite) leavePlan(flags string) {
	s.t.Helper()
	ctx, interrupt := context.WithCancel(s.t.Context())
	defer interrupt()
	partition := func() {
		s.Partition([]int{0}, []int{1}, []int{2})
		time.AfterFunc(time.Second, interrupt)
	}
	if r := s.run(ctx, slowAnswer(partition), "undo", flags); !strings.Contains(r.Stderr, "the same command resumes") {
		s.t.Fatalf("got %+v, want an interrupted undo", r)
	}
	s.Heal()
	s.WaitReady()
}

// whileStopped kills each node and calls fn for it, and then restarts all.
func (s *undoSite) whileStopped(fn func(node int)) {
	for i := range 3 {
		s.Kill(i)
		fn(i)
	}
	for i := range 3 {
		require.NoError(s.t, s.RestartWith(i, func(o *skiff.Options) { o.Join = nil }))
	}
	s.WaitReady()
	s.db = s.Client()
}

func TestUndoRefusesAnAbandonedHistory(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		s.write("k=old")
		s.whileStopped(s.CopyDisk)

		for range 10 {
			s.write("k=abandoned")
		}
		s.want(0, "", "backup", "")
		interrupted := fmt.Sprint("--plan BACKUP-plan --from ", s.write("k"))
		s.leavePlan(interrupted)

		s.whileStopped(s.PutBackDisk)
		s.want(1, "rolled back", "undo", "--prefix k") // the backup is ahead of the cluster

		for range 20 {
			s.write("filler")
		}
		mistake := s.write("k")
		s.truncateLogs() // only TimeOf can tell
		s.want(1, "rolled back", "undo", "--prefix k")
		s.want(1, "rolled back", "undo", "--prefix k --yes --from %d", mistake)
		s.want(1, "rolled back", "undo", "--yes %s", interrupted)
		s.wantPairs()
	})
}

// leaveAbandonedPlan rolls the cluster back to between a backup and the plan of an interrupted undo.
// It returns the flags that resume the plan.
func (s *undoSite) leaveAbandonedPlan() string {
	s.write("filler")
	s.want(0, "", "backup", "")
	s.whileStopped(s.CopyDisk)

	s.write("k=abandoned")
	interrupted := fmt.Sprint("--from ", s.write("k"))
	s.leavePlan(interrupted)

	s.whileStopped(s.PutBackDisk)
	for range 20 {
		s.write("filler")
	}
	return interrupted
}

func TestUndoRefusesAnAbandonedPlanOfAValidBackup(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		s.want(1, "rolled back", "undo", "--yes %s", s.leaveAbandonedPlan())
		s.wantPairs()
	})
}

// leaveBackdatedBackup makes a backup, and moves its last write back within its second, where
// TimeOf has no further sample.
func (s *undoSite) leaveBackdatedBackup() {
	time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(5100 * time.Millisecond)))
	s.write("filler")
	time.Sleep(200 * time.Millisecond)
	abandoned := fmt.Sprintf(`"time":%d`, time.Now().UnixMicro())
	time.Sleep(200 * time.Millisecond)
	s.write("filler")

	s.want(0, "", "backup", "")
	s.want(0, "", "undo", "--prefix k")

	content, err := os.ReadFile(s.backup)
	require.NoError(s.t, err)
	clitest.Write(s.t, s.backup, regexp.MustCompile(`"time":\d+`).ReplaceAllString(string(content), abandoned))
}

func TestUndoDetectsARollbackThatTimeOfMisses(t *testing.T) {
	withUndoSite(t, func(s *undoSite) {
		s.leaveBackdatedBackup()
		s.want(1, "rolled back", "undo", "--prefix k")
	})
}

// wantRollbackDespiteTimeouts runs an undo repeatedly, and stalls the cluster later each time, so
// that each of its requests times out once. No run may succeed, and an undisturbed one must detect
// the rollback.
func (s *undoSite) wantRollbackDespiteTimeouts(flags string) {
	s.t.Helper()
	const delay, timeout = time.Millisecond, 50 * time.Millisecond // no election during a stall
	s.SetLinks(skifftest.Link{Delay: delay})

	for start := delay / 2; ; start += delay {
		resumed := make(chan struct{})
		stall := time.AfterFunc(start, func() {
			defer close(resumed)
			s.pauseAllFor(timeout + 2*delay)
		})
		r := s.run(s.t.Context(), nil, "undo", fmt.Sprint(flags, " --timeout ", timeout))

		undisturbed := stall.Stop()
		if !undisturbed {
			<-resumed
		}
		if r.Code == 0 || undisturbed && !strings.Contains(r.Stderr, "rolled back") {
			s.t.Fatalf("with a stall after %v: got %+v, want a timeout or the rollback", start, r)
		}
		if undisturbed {
			return
		}
	}
}

func (s *undoSite) pauseAllFor(d time.Duration) {
	for i := range 3 {
		s.Pause(i)
	}
	time.Sleep(d)
	for i := range 3 {
		s.Resume(i)
	}
}

func TestUndoSkipsNoRollbackCheckAfterATimeout(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	t.Run("plan", func(t *testing.T) {
		withUndoSite(t, func(s *undoSite) {
			s.wantRollbackDespiteTimeouts("--yes " + s.leaveAbandonedPlan())
			s.wantPairs()
		})
	})
	t.Run("backup", func(t *testing.T) {
		withUndoSite(t, func(s *undoSite) {
			s.leaveBackdatedBackup()
			s.wantRollbackDespiteTimeouts("--prefix k")
		})
	})
}

func TestUndoNamesTheBackupTime(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		s.write("a=x")
		time.Sleep(time.Minute)
		s.want(0, "", "backup", "")
		made := time.Now().Format("2006-01-02T15:04:")
		time.Sleep(time.Minute)
		flags := fmt.Sprint("--from ", s.write("b=x"))
		s.want(0, "begins only at the backup, "+made, "undo", "--since 15m")
		s.want(0, "is before --since", "undo", "--since 1s --until 1m")
		for _, quiet := range []string{"--since 30s", "--since 15m -o json"} {
			if r := s.run(s.t.Context(), nil, "undo", quiet); r.Stderr != "" {
				s.t.Errorf("%s: got %q, want no note", quiet, r.Stderr)
			}
		}
		s.want(1, "made at "+made, "undo", "%s", flags)
		s.leavePlan(flags)
		s.wantWarning("made at "+made, "%s", flags)
	})
}

func TestUndoWarnsOfSplitTransactions(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		s.write("row=ada", "by/ada=")
		s.want(0, "", "backup", "")
		mistake := s.write("row=bob", "by/ada", "by/bob=")
		s.want(1, "add their --prefix", "undo", "--prefix row --from %d", mistake)
		s.write("row=bob,crank")
		s.wantWarning("split a transaction", "--from %d", mistake)

		s.want(0, "complete", "undo", "--yes --from %d --to %d", mistake, s.write("filler")) // as advised
		s.wantPairs("by/ada=", "row=ada")

		flags := fmt.Sprint("--from ", s.write("row", "by/ada"))
		r := s.run(s.t.Context(), slowAnswer(func() { s.write("row=eve") }), "undo", flags)
		before, after, _ := strings.Cut(r.Stderr, "to continue")
		if strings.Contains(before, "warning") || !strings.Contains(after, "split a transaction") {
			s.t.Errorf("got %q, want a warning only after the question", r.Stderr)
		}

		lease, err := s.db.Leases().Grant(s.t.Context(), time.Hour)
		if err != nil {
			s.t.Fatal(err)
		}
		clustertest.MustPut(s.t, s.db.Leases().DB(lease.ID), "session", "1")
		s.want(0, "", "backup", "")
		s.wantWarning("leased keys stay", "--from %d", s.write("row", "session"))
	})
}

func TestUndoWarnsOfALink(t *testing.T) {
	withUndoSite(t, func(s *undoSite) {
		require.NoError(s.t, link.Sync(s.t.Context(), skifftest.New(s.t, 1).DB(0), s.db, link.Options{}))
		s.want(0, "", "backup", "")
		s.wantWarning("has or had a link", "--from %d", s.write("k=x"))
	})
}

func TestUndoSparesKeysThatALinkHasBrought(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		partner := skifftest.New(s.t, 1).DB(0)
		clustertest.MustPut(s.t, partner, "g1", "theirs")
		clustertest.MustPut(s.t, partner, "k", "theirs")
		syncLink := func() {
			require.NoError(s.t, link.Sync(s.t.Context(), partner, s.db, link.Options{Group: func(key []byte) []byte {
				return map[byte][]byte{'g': key[:1]}[key[0]]
			}}))
		}
		s.want(0, "", "backup", "")
		from := s.write("own=x")
		syncLink()
		to := s.write("last=x")

		s.want(0, "2  linked", "undo", "--yes --from %d --to %d", from, to)
		syncLink()
		clustertest.WantPairs(s.t, partner, nil, "g1=theirs", "k=theirs")

		s.want(0, "", "undo", "--yes --from %d --to %d --delete-linked", from, to)
		s.wantPairs()
	})
}

func TestUndoOfANonAdminChecksNoLinks(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithTLS())
		s := &undoSite{Cluster: c, t: t, db: c.DB(0), backup: t.TempDir() + "/cluster.skiff"}
		own, admin := [][]byte{[]byte("k")}, skiff.Rights{Administer: true}
		require.NoError(t, s.db.Cluster().Grant(t.Context(), "root", admin))
		require.NoError(t, s.db.Cluster().Grant(t.Context(), "cli", skiff.Rights{Read: own, Write: own, Administer: true}))
		s.want(0, "", "backup", "")
		require.NoError(t, s.db.Cluster().Revoke(t.Context(), "cli", admin))
		created, deleted := s.write("k=x"), s.write("k")
		s.wantWarning("ask an admin whether this cluster has a link", "--prefix k --from %d", deleted)
		s.wantPairs("k=x")

		s.want(1, "add --delete-linked", "undo", "--yes --prefix k --from %d --to %d", created, s.write("k2=x"))
		s.wantPairs("k=x", "k2=x")
		s.wantNoPlan()

		s.want(0, "", "undo", "--yes --prefix k --from %d --delete-linked", s.write("k3=x"))
		s.wantPairs("k=x", "k2=x")
	})
}

func TestSameUndoTwiceAtOnce(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		s.write("k=1")
		s.want(0, "", "backup", "")
		s.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
		results := make(chan clitest.Result, 4)
		flags := fmt.Sprint("--from ", s.write("k"))
		run := func() { results <- s.run(s.t.Context(), nil, "undo", flags+" --yes") }
		s.leavePlan(flags)
		go run()
		go run()
		all := []clitest.Result{<-results, <-results}

		flags = fmt.Sprint("--from ", s.write("k"))
		s.leavePlan(flags)
		all = append(all, s.run(s.t.Context(), slowAnswer(run), "undo", flags), <-results)
		for i, r := range all {
			if r.Code != 0 {
				s.t.Errorf("run %d: got %+v, want success", i, r)
			}
		}
		s.wantPairs("k=1")
		s.wantNoPlan()
	})
}

func TestUndoPrintsStoredTextSafely(t *testing.T) {
	testmode.OnlyFull(t)
	withUndoSite(t, func(s *undoSite) {
		s.want(0, "", "backup", "")
		mistake := s.write("$(a)'\x1b\u009b=x", "user/1=x")
		for _, format := range []string{"table", "json"} {
			if got := s.want(0, "", "undo", "-o %s", format); !strings.Contains(got, `1b\u009b`) {
				s.t.Errorf("got %q, want an escaped key", got)
			}
		}
		for prefix, want := range map[string]string{"$(a)'": "--hex-keys --prefix=2428612927", "user/": "--prefix=user/"} {
			s.leavePlan(fmt.Sprintf("--prefix %s --from %d", prefix, mistake))
			s.want(2, want+";", "undo", "--from %d", mistake)
			s.want(0, "resuming", "undo", "--yes --from %d %s", mistake, want)
		}
		content, err := os.ReadFile(s.backup)
		require.NoError(s.t, err)
		clitest.Write(s.t, s.backup, strings.Replace(string(content), `"cluster_id":"`, `"cluster_id":"\u001b[2J`, 1))
		s.want(1, `another cluster, \u001b[2J`, "undo", "")
	})
}
