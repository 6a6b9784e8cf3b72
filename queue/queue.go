// Package queue is a durable job queue. A program adds a job in its own transaction, so it stores
// an order and the job that confirms it, or neither:
//
//	mails := queue.New[Mail](db, "mail/")
//	err := db.Update(ctx, func(tx *skiff.Tx) error {
//		return errors.Join(orders.WithTx(tx).Put(id, order), mails.Add(tx, mail, time.Time{}))
//	})
//
// Any number of processes call [Queue.Work], on nodes or on clients. A job runs at least once.
// Within one cluster, the writes that it commits with [Job.Done] happen exactly once.
//
// Jobs are ordinary keys under the queue's prefix, so backups, dumps, mirrors and links have them.
// A client needs write permission for the prefix to add jobs, and also read permission to work.
//
// # One cluster works on a queue
//
// The key PREFIX+"cluster" has the ID of that cluster. The first call of Work writes it. In any
// other cluster, such as a restored backup or a mirror, Work waits until an operator changes the
// key; see [Stats.TakeOver]. Three cases are not covered: a copy of the data directories, which
// keeps the ID, a backup or a promoted mirror that predates the first Work, and linked sites that
// have both begun to work before their link synced.
//
// A link replicates key by key, and a job changes its key with its state. So after the loss of a
// linked site, the other site can lack a job, or have it twice.
package queue

import (
	"context"
	"crypto/rand"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

// Queue is a handle to the jobs under one prefix. It is safe for concurrent use.
type Queue[V any] struct {
	db      *skiff.DB
	keys    layout
	invalid error // why the prefix is invalid, or nil
}

// New returns a handle to the queue under a prefix of printable text, such as "mail/". It reads and
// writes nothing, so it works before the node has started. Values are stored as by [table.JSON].
//
// Jobs do not expire, whatever the TTL or lease of db. The commit level of db applies to
// [Queue.Add] and [Job.Done]. The workers' own writes need only a quorum, and their reads are
// linearizable.
func New[V any](db *skiff.DB, prefix string) *Queue[V] {
	keys := layout(prefix)
	return &Queue[V]{db: db.WithoutTTL(), keys: keys, invalid: keys.check()}
}

// Add adds a job if tx commits. The job is due at a time on the cluster's clock ([skiff.DB.Now]),
// or at once if that time is zero. Add reads nothing, so it causes no conflicts. The handles of tx
// and of the queue must come from the same node or client.
func (q *Queue[V]) Add(tx *skiff.Tx, value V, due time.Time) error {
	if q.invalid != nil {
		return q.invalid
	}
	if due.After(lastTime) {
		return &skiff.OptionError{Field: "due", Reason: "must be before the year 9999"}
	}

	payload, err := table.JSON[V]{}.Encode(value)
	if err != nil {
		return fmt.Errorf("queue %q: encode the job: %w", q.keys, err)
	}
	if tx, err = tx.WithDB(q.db); err != nil {
		return err
	}

	job := header{state: scheduled, time: due, id: rand.Text()}
	if due.IsZero() {
		job.state, job.time = ready, time.Now()
	}
	return tx.Put([]byte(q.keys.job(job)), payload)
}

// Job is one attempt at a job, or a dead letter.
type Job[V any] struct {
	Value   V
	ID      string // the same in each attempt; use it as an idempotency key for other systems
	Attempt int    // from 1; in a dead letter, the last attempt
	Error   string // the first 1,000 bytes of the last failure; empty if there was none

	db  *skiff.DB // has the conditions under which Done may commit
	key string
}

// Done removes the job if tx commits, so the other writes of tx happen exactly once. The commit
// fails with [skiff.ErrConditionEnded] if the job is already done, if this attempt is over, or if
// its worker has lost its lease or the queue.
//
// Once Done has committed, the job does not run again, even if its function returns an error. So
// the function can simply return [skiff.ErrUnknownOutcome].
func (j *Job[V]) Done(tx *skiff.Tx) error {
	if j.db == nil {
		return &skiff.OptionError{Field: "Job", Reason: "must come from Work or Dead"}
	}

	tx, err := tx.WithDB(j.db.While(skiff.IfPresent([]byte(j.key))))
	if err != nil {
		return err
	}
	return tx.Delete([]byte(j.key))
}

// Dead returns the dead letters, in the order of their last failures. They stay until [Job.Done].
// To run one again, call Done and [Queue.Add] in one transaction.
//
// If a value does not decode, Dead yields the job with the error, and continues. After any other
// error, the job is nil.
func (q *Queue[V]) Dead(ctx context.Context) iter.Seq2[*Job[V], error] {
	return func(yield func(*Job[V], error) bool) {
		if q.invalid != nil {
			yield(nil, q.invalid)
			return
		}

		it := q.db.WithContext(ctx).NewIterator(q.keys.jobs(dead), nil)
		defer it.Release()
		for it.Next() {
			e, isJob := q.keys.parseEntry(string(it.Key()), it.Value())
			if isJob && !yield(decode[V](q.db, e)) {
				return
			}
		}

		if err := it.Error(); err != nil {
			yield(nil, err)
		}
	}
}

// decode returns a stored job, also if its value does not decode. Its Done writes through db.
func decode[V any](db *skiff.DB, e *entry) (job *Job[V], err error) {
	payload, failure := splitValue(e.value)
	job = &Job[V]{ID: e.id, Attempt: e.attempts, Error: failure, db: db, key: e.key}

	// The value may share memory with the decoder's input, and a retry needs the payload unchanged.
	if job.Value, err = (table.JSON[V]{}).Decode(slices.Clone(payload)); err != nil {
		return job, fmt.Errorf("decode job %s: %w", job.ID, err)
	}
	return job, nil
}
