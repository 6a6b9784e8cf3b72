package faults_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// Backups are taken while nodes, disks and links fail, and are restored to separate nodes. Each
// backup must match the cluster's content at the backup's version, including the version of each
// key.
func TestBackupsUnderFaults(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	seed, duration := faults.Setup(t, 5*time.Second)

	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, skifftest.WithSeed(seed))
		b := &backups{t: t, db: c.Client()}

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		watching, stop := context.WithCancel(t.Context())
		defer stop()

		var writers, watcher sync.WaitGroup
		begun := make(chan struct{})
		watcher.Go(func() { b.watch(watching, begun) })
		<-begun
		writers.Go(func() { (&mirrorTest{t: t, source: b.db}).write(ctx) })
		writers.Go(func() { b.take(ctx) })

		shakeAll(t, duration, c)
		cancel()
		writers.Wait()

		b.taken = append(b.taken, b.one(t.Context()))
		b.awaitWatch()
		stop()
		watcher.Wait()

		for _, file := range b.taken {
			b.compare(file)
		}
		t.Logf("%d backups, %d failed, of %d commits", len(b.taken), b.failed, len(b.commits))
	})
}

// backups records a cluster's backups and its complete change history.
type backups struct {
	t      *testing.T
	db     *skiff.DB
	taken  []taken
	failed int

	mu      sync.Mutex
	commits []skiff.Commit
}

type taken struct {
	file   []byte
	report skiff.BackupReport
	err    error
}

func (b *backups) one(ctx context.Context) (k taken) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var file bytes.Buffer
	k.report, k.err = b.db.Cluster().Backup(ctx, &file)
	k.file = file.Bytes()
	return k
}

// take makes backups until ctx is canceled.
func (b *backups) take(ctx context.Context) {
	for ctx.Err() == nil {
		if k := b.one(ctx); k.err == nil {
			b.taken = append(b.taken, k)
			time.Sleep(time.Second)
			continue
		}
		b.failed++
		time.Sleep(10 * time.Millisecond)
	}
}

// watch records the history. It closes begun once the watch is established, after which it misses
// no write.
func (b *backups) watch(ctx context.Context, begun chan struct{}) {
	after := skiff.Cursor("")
	for ctx.Err() == nil {
		for commit, err := range b.db.Watch(ctx, nil, skiff.After(after), skiff.ProgressEvery(100*time.Millisecond)) {
			if err != nil {
				break
			}
			after = commit.Cursor
			b.mu.Lock()
			b.commits = append(b.commits, commit)
			if len(b.commits) == 1 {
				close(begun)
			}
			b.mu.Unlock()
		}
	}
}

// awaitWatch waits until the recorded history covers the version of the last backup.
func (b *backups) awaitWatch() {
	last := b.taken[len(b.taken)-1]
	if last.err != nil {
		b.t.Fatal(last.err)
	}
	for {
		b.mu.Lock()
		reached := b.commits[len(b.commits)-1].Version
		b.mu.Unlock()
		if reached >= last.report.Version {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// at replays the history up to a version, and returns the keys with their values and versions.
func (b *backups) at(version uint64) map[string]string {
	pairs := map[string]string{}
	for _, commit := range b.commits {
		if commit.Version > version {
			break
		}
		for _, c := range commit.Changes {
			if c.Deleted {
				delete(pairs, string(c.Key))
			} else {
				pairs[string(c.Key)] = fmt.Sprintf("%s@%d", c.Value, commit.Version)
			}
		}
	}
	return pairs
}

func (b *backups) compare(k taken) {
	b.t.Helper()
	got, want := b.restored(k.file), b.at(k.report.Version)
	if !maps.Equal(got, want) {
		b.t.Errorf("the backup at version %d has %d keys, want %d: %v, want %v", k.report.Version, len(got), len(want), got, want)
	}
}

// restored restores a backup to a new node, and returns its keys with their values and versions.
func (b *backups) restored(file []byte) map[string]string {
	const address = "/ip4/10.9.0.1/tcp/9163"
	t := b.t
	fail := func(err error) {
		t.Helper()
		require.NoError(t, err)
	}

	dir := filepath.Join(t.TempDir(), "restored")
	_, err := backup.Restore(t.Context(), bytes.NewReader(file), address, dir)
	fail(err)
	node, err := skiff.New(address, skiff.Options{Dir: dir, Transport: memnet.New().Host(address)})
	fail(err)
	fail(node.Start(t.Context()))
	defer func() { fail(node.Stop(t.Context())) }()
	fail(node.WaitReady(t.Context()))

	pairs := map[string]string{}
	it := node.DB().NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		value, version, err := node.DB().GetVersioned(t.Context(), it.Key())
		fail(err)
		pairs[string(it.Key())] = fmt.Sprintf("%s@%d", value, version)
	}
	fail(it.Error())
	return pairs
}
