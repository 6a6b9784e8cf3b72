package lifeevents_test

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/outbox"
	"github.com/skiffdb/skiff/queue"
)

// This file has the features that act outside their cluster. None may do harm there.

// settle is how long a link, a cache or a worker gets to act.
const settle = 15 * time.Second

// A stored link continues if a deletion in the subject reaches the partner. The partner never loses a
// later write.
func links(w *world) func() outcome {
	w.addPartner()
	partner := link.Partner{Name: "partner", Nodes: w.partner.addresses}
	require.NoError(w, link.SetPartner(w.Context(), w.original.db(), partner))
	clustertest.MustPut(w, w.original.db(), "deleted", "v")
	time.Sleep(settle)

	w.takeCopy()
	time.Sleep(settle) // a link notices a rollback only after ten seconds
	writeLater(w)
	clustertest.MustPut(w, w.original.db(), "new", "v")
	time.Sleep(settle)

	return func() outcome {
		require.NoError(w, w.subject.db().Delete([]byte("deleted"), nil))
		time.Sleep(settle)
		clustertest.WantValue(w, w.partner.db(), "k", "later")
		clustertest.WantValue(w, w.partner.db(), "new", "v")
		if get(w, w.partner.db(), "deleted") == "" {
			return continues
		}

		all, err := link.Partners(w.Context(), w.subject.db())
		require.NoError(w, err)
		return stops(errors.New(cmp.Or(all[0].PauseReason, all[0].Error)))
	}
}

// A mirror of the original then runs with the subject as its source. It never loses a later write.
func mirrors(w *world) func() outcome {
	run := func(source *cluster) error {
		return mirror.Run(clustertest.Context(w), source.db(), mirror.Cluster(w.partner.db()), mirror.Options{Once: true})
	}

	w.addPartner()
	writeAcrossCopy(w)
	require.NoError(w, run(w.original))

	return func() outcome {
		clustertest.MustPut(w, w.subject.db(), "next", "v")
		err := run(w.subject)
		clustertest.WantValue(w, w.partner.db(), "k", "later")
		if err != nil {
			return stops(err)
		}
		clustertest.WantValue(w, w.partner.db(), "next", "v")
		return continues
	}
}

// An outbox continues if it delivers to the subject. If that has returned to the copy, the outbox
// counts the later event as lost.
func outboxes(w *world) func() outcome {
	dir := w.TempDir()
	deliver := func(c *cluster, event string) outbox.Status {
		connect := func(context.Context) (*skiff.DB, error) { return c.db(), nil }
		box, err := outbox.Open(dir, connect, outbox.Options{Prefix: []byte("events/"), Logger: clustertest.Logger()})
		require.NoError(w, err)
		defer func() { require.NoError(w, box.Close()) }()

		_, err = box.Put(w.Context(), []byte(event))
		require.NoError(w, err)
		time.Sleep(time.Second)
		return box.Status()
	}

	deliver(w.original, "copy")
	w.takeCopy()
	deliver(w.original, "later")

	return func() outcome {
		status := deliver(w.subject, "next")
		if status.Pending > 0 {
			return stops(status.Trouble)
		}
		stored := len(clustertest.KeysOf(w, w.subject.db(), nil))
		wantEqual(w, "stored and lost events", stored+int(status.Lost), 3)
		return continuesIf(status.Lost == 0)
	}
}

// The nightly backup continues if it replaces the previous one. It stops pruning if that may have
// writes which the subject lacks.
func backups(w *world) func() outcome {
	dir := w.TempDir()
	writeAcrossCopy(w)
	_, err := backup.Save(w.Context(), w.original.db(), dir, 1)
	require.NoError(w, err)

	return func() outcome {
		time.Sleep(time.Second)
		_, err := backup.Save(w.Context(), w.subject.db(), dir, 1)
		require.NoError(w, err)

		files, err := filepath.Glob(filepath.Join(dir, "*.skiff"))
		require.NoError(w, err)
		if len(files) > 1 {
			return stops(errors.New("keeps the old files"))
		}
		return continues
	}
}

// A queue continues if it runs a new job, and not one that has finished since the copy.
func queues(w *world) func() outcome {
	mails := func(c *cluster) *queue.Queue[string] { return queue.New[string](c.db(), "mail/") }
	add := func(c *cluster, mail string) {
		err := c.db().Update(w.Context(), func(tx *skiff.Tx) error { return mails(c).Add(tx, mail, time.Time{}) })
		require.NoError(w, err)
	}
	work := func(c *cluster) (sent int) {
		ctx, cancel := context.WithTimeout(w.Context(), settle)
		defer cancel()
		o := queue.Options{Concurrency: 1, Logger: clustertest.Logger()}
		require.NoError(w, mails(c).Work(ctx, o, func(context.Context, *queue.Job[string]) error {
			sent++
			return nil
		}))
		return sent
	}

	work(w.original)
	add(w.original, "finished")
	w.takeCopy()
	wantEqual(w, "mails of the original", work(w.original), 1)

	return func() outcome {
		add(w.subject, "next")
		if sent := work(w.subject); sent > 0 {
			return continuesIf(sent == 1)
		}

		stats, err := mails(w.subject).Stats(w.Context())
		require.NoError(w, err)
		return stops(errors.New(stats.TakeOver))
	}
}
