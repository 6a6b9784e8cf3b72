// Package once records when a job has last succeeded, for lock.Every and "skiff lock --once".
package once

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Record stores the last success under a lock. It is a key with the lock's name in a separate key
// space (see [skiff.DB.Extension]). All times come from the cluster's clock, because the machines'
// clocks may differ. The caller holds the lock from Read until Save has returned.
type Record struct {
	db  *skiff.DB
	key []byte
}

// New returns the record of the named lock.
func New(db *skiff.DB, name string) Record {
	db = db.Extension(keyspace.OnceExtension).WithoutTTL().WithConsistency(skiff.LinearizableReads)
	return Record{db: db, key: []byte(name)}
}

// Reading is the state of a record at one time.
type Reading struct {
	Now     time.Time
	Last    time.Time // the time of the last success; zero if there was none
	Version uint64    // of the record; 0 if there was no success
}

// Read returns the cluster's time and the last success.
func (r Record) Read(ctx context.Context) (Reading, error) {
	now, err := r.db.Now(ctx)
	if err != nil {
		return Reading{}, err
	}

	value, version, err := r.db.GetVersioned(ctx, r.key)
	if errors.Is(err, leveldb.ErrNotFound) {
		return Reading{Now: now}, nil
	}
	if err != nil {
		return Reading{}, err
	}

	last, err := time.Parse(time.RFC3339Nano, string(value))
	return Reading{Now: now, Last: last, Version: version}, err
}

// CheckSpace returns an error if the disks are too full to store the record. Without the record,
// the job would run on every machine. The probe write changes nothing, since its conditions
// contradict each other. All other errors are ignored.
func (r Record) CheckSpace(ctx context.Context, now time.Time) error {
	err := r.write(ctx, now, skiff.IfAbsent(r.key), skiff.IfPresent(r.key))
	if errors.Is(err, skiff.ErrNoSpace) {
		return fmt.Errorf("the job is not run, since its success could not be recorded: %w", err)
	}
	return nil
}

// Save records a success at a time, if lockCondition still holds. It tries for up to timeout,
// even if ctx is done.
func (r Record) Save(ctx context.Context, at time.Time, lockCondition skiff.Condition, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()

	if err := r.write(ctx, at, lockCondition); err != nil {
		return fmt.Errorf("the job has succeeded, but another machine may run it again, since that is not recorded: %w",
			err)
	}
	return nil
}

func (r Record) write(ctx context.Context, at time.Time, conditions ...skiff.Condition) error {
	var b leveldb.Batch
	b.Put(r.key, []byte(at.UTC().Format(time.RFC3339Nano)))
	_, err := r.db.WriteIf(ctx, &b, conditions...)
	return err
}
