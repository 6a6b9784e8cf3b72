package root_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/outbox"
	"github.com/skiffdb/skiff/table"
)

// feature is an item of the lists under "Degraded modes" in docs/internals/failures.md. db is a client that
// connected to the affected member before the degraded mode started.
type feature struct {
	name string
	use  func(ctx context.Context, s *site, db *skiff.DB) error
}

var features = []feature{
	{"reads", func(ctx context.Context, _ *site, db *skiff.DB) error {
		_, _, err := db.GetVersioned(ctx, []byte(badKey))
		return err
	}},
	{"writes", func(ctx context.Context, _ *site, db *skiff.DB) error {
		return db.WithContext(ctx).Put(newKey("w/"), nil, nil)
	}},
	{"deletions", func(ctx context.Context, _ *site, db *skiff.DB) error {
		return db.WithContext(ctx).Delete(newKey("w/"), nil)
	}},
	{"transactions that put", func(ctx context.Context, _ *site, db *skiff.DB) error {
		return db.Update(ctx, func(tx *skiff.Tx) error {
			_, err := tx.Get([]byte("cold/a"))
			return errors.Join(err, tx.Put(newKey("w/"), nil))
		})
	}},
	{"tables: `Update`", func(ctx context.Context, _ *site, db *skiff.DB) error {
		_, err := table.New[string, int](db, "hits/").Update(ctx, "k", func(n int, _ bool) (int, error) { return n + 1, nil })
		return err
	}},
	{"writes with a TTL", func(ctx context.Context, _ *site, db *skiff.DB) error {
		return db.WithContext(ctx).WithTTL(time.Minute).Put(newKey("w/"), nil, nil)
	}},
	{"locks", func(ctx context.Context, _ *site, db *skiff.DB) error {
		return whileLocked(ctx, db, func(*lock.Lock) error { return nil })
	}},
	{"`lock --once`", func(ctx context.Context, _ *site, db *skiff.DB) error { // only its writes: the real command needs signals
		return whileLocked(ctx, db, func(jobLock *lock.Lock) error {
			var record leveldb.Batch
			record.Put(newKey("job"), []byte(time.Now().Format(time.RFC3339Nano)))
			_, err := db.Extension(keyspace.OnceExtension).WriteIf(ctx, &record, jobLock.Condition())
			return err
		})
	}},
	{"watches", useWatch},
	{"backup", func(ctx context.Context, _ *site, db *skiff.DB) error {
		_, err := db.Cluster().Backup(ctx, io.Discard)
		if errors.Is(err, skiff.ErrViewLost) { // as "skiff backup" does
			_, err = db.Cluster().Backup(ctx, io.Discard)
		}
		return err
	}},
	{"mirror from this cluster", func(ctx context.Context, s *site, db *skiff.DB) error {
		return mirror.Run(ctx, db, mirror.Cluster(s.remote.DB()),
			mirror.Options{Prefix: []byte("cold/"), Into: newKey("from/"), Once: true})
	}},
	{"mirror into this cluster", func(ctx context.Context, s *site, db *skiff.DB) error {
		prefix := newKey("into/")
		require.NoError(s.t, s.remote.DB().Put(prefix, nil, nil))
		return mirror.Run(ctx, s.remote.DB(), mirror.Cluster(db), mirror.Options{Prefix: prefix, Once: true})
	}},
	{"link", func(ctx context.Context, s *site, db *skiff.DB) error {
		require.NoError(s.t, s.remote.DB().Put(newKey("cold/"), nil, nil))
		return link.Sync(ctx, s.remote.DB(), db, link.Options{Prefix: []byte("cold/")})
	}},
	{"outbox: delivery", useOutbox},
	{"writes to another group on the same machines", func(ctx context.Context, s *site, _ *skiff.DB) error {
		return s.machines[0].nodes["other"].DB().WithContext(ctx).Put(newKey("w/"), nil, nil)
	}},
	{"membership changes", func(ctx context.Context, s *site, db *skiff.DB) error {
		n := s.startAlone(fmt.Sprintf("/ip4/10.2.0.1/tcp/%d", 1+time.Now().Unix()%60000), clustertest.Standby)
		defer n.Stop(context.Background())
		if err := db.Cluster().Join(ctx, n.Address()); err != nil {
			return err
		}
		return db.Cluster().Leave(ctx, n.Address())
	}},
	{"access control: grants", func(ctx context.Context, _ *site, db *skiff.DB) error {
		return db.Cluster().Grant(ctx, "app", skiff.Rights{Write: [][]byte{newKey("app/")}})
	}},
}

func whileLocked(ctx context.Context, db *skiff.DB, do func(*lock.Lock) error) error {
	jobLock, err := lock.Take(ctx, db, string(newKey("job")), lock.Options{})
	if err != nil {
		return err
	}
	return errors.Join(do(jobLock), jobLock.Close(ctx))
}

// useWatch waits for a change: the deletion of a key.
func useWatch(ctx context.Context, _ *site, db *skiff.DB) error {
	key := newKey("w/")
	for commit, err := range db.Watch(ctx, util.BytesPrefix(key)) {
		if err != nil || len(commit.Changes) > 0 {
			return err
		}
		if err := db.WithContext(ctx).Delete(key, nil); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// useOutbox stores an event, which works in every mode, and delivers it.
func useOutbox(ctx context.Context, s *site, _ *skiff.DB) error {
	box, err := outbox.Open(s.t.TempDir(), func(ctx context.Context) (*skiff.DB, error) {
		return skiff.Dial(ctx, s.addresses("main"), s.dialOptions())
	}, outbox.Options{Prefix: newKey("events/")})
	require.NoError(s.t, err)
	defer box.Close()
	_, err = box.Put(ctx, []byte("event"))
	require.NoError(s.t, err)
	return box.Flush(ctx)
}

// degradedMode is one of the modes under "Degraded modes".
type degradedMode struct {
	name   string
	begin  func(*site)
	status func(*site) // checks the status commands
	remedy func(*site) // applies the remedy from the errors and the manual
}

var degradedModes = []degradedMode{
	{"read-only", fillDisks, func(s *site) {
		for _, command := range []string{"peers", "stats", "top --count 1"} {
			s.says(command, "10.0.0.1", "its disk is full")
		}
		s.says("peers", "read-only")
		s.says("put k v", "10.0.0.1", "a reserve of 2 MiB")
		s.says("mirror status", "stopped", "10.0.0.1", "not enough disk space")
		s.says("link status", "10.0.0.1", "not enough disk space")
	}, func(s *site) {
		for _, command := range []string{
			"sizes", "link pause remote", "mirror pause remote", "mirror promote --into stored/ --yes",
			"del --prefix stored/", "compact", "link resume remote",
		} {
			s.ok(strings.Fields(command)...)
		}
		s.setFree(1<<30, 1, 2)
		s.says("peers", "cannot survive another failure", "1 with a full disk")
		s.setFree(1<<30, 0)
	}},
	{"one damaged replica", func(s *site) {
		m := s.machines[0]
		m.disks["main"].FailTables(badValue, syscall.EIO)
		_, _ = m.nodes["main"].DB().Get([]byte(badKey), nil)
	}, func(s *site) {
		for _, command := range []string{"peers", "stats", "top --count 1", "checksum"} {
			s.says(command, "10.0.0.1", "damaged", "input/output error")
		}
		s.says("peers", "survives 1 more failure")
		s.stop(1)
		s.ok("put", "k", "v")
		s.start(1)
	}, func(s *site) {
		s.stop(0)
		s.machines[0].disks["main"].FailTables("", nil) // the repaired state store uses other sectors
		s.start(0)
	}},
	{"one hung disk", func(s *site) {
		for _, d := range s.machines[0].disks {
			d.Freeze()
		}
		for _, n := range s.machines[0].nodes {
			_ = n.DB().Put([]byte("k"), nil, nil) // hangs, and may be applied by the next leader
		}
	}, func(s *site) {
		for _, command := range []string{"peers", "stats", "top --count 1"} {
			s.says(command, "10.0.0.1", "disk hangs")
		}
		s.says("peers", "cannot survive another failure")
	}, func(s *site) {
		s.stop(0)
		s.start(0)
	}},
	{"no quorum", func(s *site) {
		s.stop(1)
		s.stop(2)
	}, func(s *site) {
		for _, command := range []string{"peers", "top --count 1", "stats", "put k v", "mirror status", "link status"} {
			s.says(command, "10.0.0.2", "10.0.0.3")
		}
		s.says("peers", "no quorum")
	}, func(s *site) {
		s.start(1)
		s.start(2)
	}},
}

// fillDisks makes the site read-only, while its stored mirror and link have pending writes.
func fillDisks(s *site) {
	s.setFree(900<<10, 0, 1, 2)
	for _, prefix := range []string{"stored/", "partner/"} {
		require.NoError(s.t, s.remote.DB().Put(newKey(prefix), nil, nil))
	}
}

// setFree sets the free disk space on the given machines, and waits for the leaders to notice.
func (s *site) setFree(bytes int64, machines ...int) {
	for _, i := range machines {
		for _, d := range s.machines[i].disks {
			d.ReportFree(bytes)
		}
	}
	time.Sleep(time.Second)
	for _, n := range s.machines[0].nodes {
		require.NoError(s.t, n.DB().Delete([]byte("none"), nil))
	}
	time.Sleep(time.Second)
}

// In each degraded mode, each feature behaves as docs/internals/failures.md says. The status commands name
// the cause, and after the remedy every feature works at the first attempt.
func TestFeaturesInDegradedModes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	documented := documentedOutcomes(t)
	for i, mode := range degradedModes {
		t.Run(mode.name, func(t *testing.T) {
			if i > 0 {
				testmode.OnlyFull(t)
			}
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				s := newSite(t)
				clustertest.MustPut(t, s.remote.DB(), "stored/k", "v")
				s.ok("mirror", "add", "remote", "--from", s.remote.Address(), "--prefix", "stored/")
				s.ok("link", "add", "remote", s.remote.Address(), "--prefix", "partner/")
				time.Sleep(5 * time.Second) // let both start

				var clients []*skiff.DB
				for range features {
					clients = append(clients, s.dial("main"))
				}

				mode.begin(s)
				time.Sleep(15 * time.Second) // a disk counts as hung after 10 s
				for i, f := range features {
					if got, want := s.outcome(f, clients[i]), documented[f.name][mode.name]; got != want {
						t.Errorf("%s: got %q, want %q, as the manual says", f.name, got, want)
					}
				}

				mode.status(s)

				mode.remedy(s)
				s.waitReady()
				time.Sleep(3 * time.Second) // a hung-disk report stays valid this long
				for i, f := range features {
					if got := s.outcome(f, clients[i]); got != "works" {
						t.Errorf(`%s after the remedy: got %q, want "works"`, f.name, got)
					}
				}

				s.says("peers", "survives 1 more failure")
				s.ok("checksum")
			})
		})
	}
}

// "del --prefix" outlasts its request timeout when the disks fill up after its first batches, and
// the nodes need time to reclaim the space.
func TestDelPrefixWaitsForSpace(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const fullFor = 45 * time.Second
		s := newSite(t)
		db := s.dial("main")
		for i := range 300 { // 18 MB, more than one batch can hold
			clustertest.MustPut(t, db, fmt.Sprintf("old/%060000d", i), "")
		}

		for _, m := range s.machines {
			disk := m.disks["main"]
			disk.Slow(500 * time.Millisecond)
			time.AfterFunc(3*time.Second, func() { disk.ReportFree(1) })
			defer time.AfterFunc(fullFor, func() { disk.ReportFree(1 << 30) }).Stop()
		}

		begun := time.Now()
		if r := s.run("del", "--prefix", "old/"); r.Code != 0 || time.Since(begun) < fullFor {
			t.Errorf("got %+v after %v, want exit code 0 after at least %v", r, time.Since(begun), fullFor)
		}
		if has, err := db.Has(fmt.Appendf(nil, "old/%060000d", 299), nil); has || err != nil {
			t.Errorf("Has of the last key: got %t, %v, want false", has, err)
		}
	})
}

// outcome uses a feature with the default request timeout, and returns the result in the manual's words.
func (s *site) outcome(f feature, db *skiff.DB) string {
	ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
	defer cancel()
	switch err := f.use(ctx, s, db); {
	case err == nil:
		return "works"
	case errors.Is(err, skiff.ErrNoSpace):
		return "`ErrNoSpace`"
	case errors.Is(err, skiff.ErrNoLeader):
		return "`ErrNoLeader`"
	default:
		return err.Error()
	}
}

// documentedOutcomes returns what the manual promises, by feature and mode.
func documentedOutcomes(t *testing.T) map[string]map[string]string {
	page, err := os.ReadFile("../../../../docs/internals/failures.md")
	require.NoError(t, err)
	const otherModes = "all features below work with one damaged replica or one hung disk. Without a quorum, all fail with `ErrNoLeader`."
	if !strings.Contains(strings.ReplaceAll(string(page), "\n", " "), otherModes) {
		t.Fatalf("the manual lacks %q", otherModes)
	}
	outcomes, listed := map[string]map[string]string{}, 0
	for intro, readOnly := range map[string]string{
		"In a read-only cluster, these work:": "works",
		"These fail with `ErrNoSpace`:":       "`ErrNoSpace`",
	} {
		_, list, _ := strings.Cut(string(page), intro+"\n\n- ")
		list, _, _ = strings.Cut(list, "\n\n")
		for name := range strings.SplitSeq(list, "\n- ") {
			listed++
			outcomes[name] = map[string]string{
				"read-only": readOnly, "one damaged replica": "works", "one hung disk": "works", "no quorum": "`ErrNoLeader`",
			}
		}
	}
	if listed != len(features) {
		t.Fatalf("the manual lists %d features, want %d", listed, len(features))
	}
	return outcomes
}
