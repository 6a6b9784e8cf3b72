package queue_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/queue"
	"github.com/skiffdb/skiff/skifftest"
)

// logLines receives each line of a log, and drops those for which it has no room.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	select {
	case l <- string(line):
	default:
	}
	return len(line), nil
}

// waitingWorker starts a worker that must run nothing, and returns the command in its log.
func waitingWorker(t *testing.T, db *skiff.DB) (ran <-chan *job, command string) {
	t.Helper()
	log := make(logLines, 100)
	ran = collect(t, db, queue.Options{Logger: slog.New(slog.NewTextHandler(log, nil))})

	time.Sleep(time.Minute)
	if len(ran) > 0 || len(log) != 1 {
		t.Fatalf("a second cluster has run %d jobs and logged %d lines, want no job and one line", len(ran), len(log))
	}
	_, command, _ = strings.Cut(<-log, `command="`)
	return ran, strings.TrimSuffix(command, "\"\n")
}

// takeOver does what a "skiff put" command does.
func takeOver(t *testing.T, db *skiff.DB, command string) {
	t.Helper()
	words := strings.Fields(command)
	if len(words) != 4 || words[0] != "skiff" || words[1] != "put" {
		t.Fatalf("got the command %q, want skiff put KEY VALUE", command)
	}
	clustertest.MustPut(t, db, words[2], words[3])
}

func restoreCopy(t *testing.T, original *skiff.DB) *skiff.DB {
	var file bytes.Buffer
	_, err := original.Cluster().Backup(t.Context(), &file)
	require.NoError(t, err)

	c := clustertest.Prepare(t, 1, func(o *skiff.Options) { o.HeartbeatTimeout = time.Second })
	_, err = backup.Restore(t.Context(), &file, c.Addrs[0], c.Dir+"/0")
	require.NoError(t, err)
	c.StartAll()
	return c.Node(0).DB()
}

func mirrorCopy(t *testing.T, original *skiff.DB) *skiff.DB {
	db := newNode(t).DB(0)
	require.NoError(t, mirror.Run(t.Context(), original, mirror.Cluster(db), mirror.Options{Once: true}))
	return db
}

func promote(t *testing.T, db *skiff.DB) {
	require.NoError(t, mirror.Promote(t.Context(), mirror.Cluster(db), nil, false /* incomplete */))
}

func linkCopy(t *testing.T, original *skiff.DB) *skiff.DB {
	db := newNode(t).DB(0)
	require.NoError(t, link.Sync(t.Context(), original, db, link.Options{}))
	return db
}

// The copy has a waiting job and a running one. The key of the original's worker outlasts the test.
func TestCopyWaitsForATakeover(t *testing.T) {
	for _, tc := range []struct {
		name    string
		copy    func(t *testing.T, original *skiff.DB) *skiff.DB
		prepare func(t *testing.T, db *skiff.DB) // the step before the takeover
	}{
		{name: "restored backup", copy: restoreCopy},
		{name: "mirror", copy: mirrorCopy, prepare: promote},
		{name: "link", copy: linkCopy},
	} {
		t.Run(tc.name, func(t *testing.T) {
			onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
				add(t, c.DB(0), atOnce, 1, 2)
				started := make(chan struct{}, 10)
				work(t, c.DB(0), queue.Options{Concurrency: 1, TTL: 24 * time.Hour}, func(ctx context.Context, _ *job) error {
					started <- struct{}{}
					<-ctx.Done()
					return ctx.Err()
				})
				next(t, started)

				db := tc.copy(t, c.DB(0))
				ran, command := waitingWorker(t, db)
				wantStats(t, db, queue.Stats{Due: 1, Running: 1, TakeOver: command})

				if tc.prepare != nil {
					tc.prepare(t, db)
				}
				takeOver(t, db, command)
				if sum := next(t, ran).Value + next(t, ran).Value; sum != 1+2 {
					t.Errorf("the jobs' values add up to %d, want 3", sum)
				}
				awaitDrained(t, db)
				wantStats(t, db, queue.Stats{Workers: 1})
			})
		})
	}
}

func TestMirrorOfAQueueWithoutAnOwner(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		add(t, c.DB(0), atOnce, 1)
		db := mirrorCopy(t, c.DB(0))
		ran, command := waitingWorker(t, db)
		wantStats(t, db, queue.Stats{Due: 1, TakeOver: command})

		promote(t, db)
		if j := next(t, ran); j.Value != 1 {
			t.Errorf("got job %d, want 1", j.Value)
		}
	})
}

// A link brings the other cluster's takeover. The first job makes that write, so the worker's next
// claim can be on its way before the watch has reported it.
func TestFormerOwnerStops(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		c.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
		add(t, db, atOnce, 1, 2)

		var late *job
		commits := make(chan error, 10)
		work(t, db, queue.Options{Concurrency: 1}, func(_ context.Context, j *job) error {
			late = j
			commits <- c.DB(0).Put([]byte("q/cluster"), []byte("another"), nil)
			return nil
		})
		require.NoError(t, next(t, commits))
		time.Sleep(time.Minute)

		if s := statsOf(t, db); len(commits) > 0 || s.Due != 1 || s.TakeOver == "" {
			t.Errorf("the former owner has run %d further jobs, and has %+v; want no further claim", len(commits), s)
		}
		if err := db.Update(t.Context(), late.Done); !errors.Is(err, skiff.ErrConditionEnded) {
			t.Errorf("Done after the takeover returned %v, want ErrConditionEnded", err)
		}
	})
}

func TestTakeOverIsQuoted(t *testing.T) {
	onOneNode(t, func(t *testing.T, c *skifftest.Cluster) {
		clustertest.MustPut(t, c.Client(), "-my mail/cluster", "another")
		s, err := queue.New[int](c.Client(), "-my mail/").Stats(t.Context())
		require.NoError(t, err)
		if want := "skiff put -- '-my mail/cluster' " + c.Node(0).Stats().ClusterID; s.TakeOver != want {
			t.Errorf("got %q, want %q", s.TakeOver, want)
		}
	})
}
