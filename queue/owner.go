package queue

import (
	"context"
	"errors"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/permanent"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/client"
)

var (
	errOtherOwner  = errors.New("the queue belongs to another cluster")
	errNoClusterID = errors.New("the node does not know its cluster's ID yet")
)

// ownership says which cluster may work on a queue.
type ownership struct {
	key      []byte
	cluster  string // the ID of this cluster
	owner    string // the value of key
	hasOwner bool   // key exists
}

func readOwnership(ctx context.Context, db *skiff.DB, keys layout) (ownership, error) {
	own := ownership{key: keys.owner()}
	owner, _, err := db.GetVersioned(ctx, own.key)
	if err != nil && !errors.Is(err, skiff.ErrNotFound) {
		return own, err
	}
	own.owner, own.hasOwner = string(owner), err == nil

	stats, err := db.NodeStats(ctx)
	if err != nil {
		return own, err
	}
	if stats.ClusterID == "" {
		return own, errNoClusterID
	}
	own.cluster = stats.ClusterID
	return own, nil
}

func (o ownership) isForeign() bool { return o.hasOwner && o.owner != o.cluster }

// condition holds while this cluster owns the queue.
func (o ownership) condition() skiff.Condition { return skiff.IfValue(o.key, []byte(o.cluster)) }

// takeOver returns the command that makes this cluster the owner.
func (o ownership) takeOver() string {
	command := "skiff put "
	if strings.HasPrefix(string(o.key), "-") {
		command += "-- "
	}
	return command + shell.Quote(string(o.key)) + " " + o.cluster
}

// awaitSession waits until this cluster may work on the queue, and registers a worker.
func (w *worker) awaitSession(ctx context.Context) (*session, error) {
	ctx = client.RetryRefusals(ctx) // the credentials can be renewed

	// The watch starts with a progress notification, so no change falls between it and the first try.
	var refusal error // of the last try
	for commit, err := range w.db.Watch(ctx, rangeOf(w.keys.owner())) {
		if err != nil {
			return nil, err
		}
		if errors.Is(refusal, errOtherOwner) && len(commit.Changes) == 0 {
			continue
		}

		own, err := readOwnership(ctx, w.db, w.keys)
		if err != nil {
			return nil, err
		}

		s, err := w.register(ctx, own)
		switch {
		case permanent.Is(w.db, err):
			return nil, err
		case errors.Is(err, errOtherOwner):
			w.Logger.Warn("queue waits, since it belongs to another cluster; "+
				"to work on it here, stop the workers there, and run the command against this cluster",
				"owner", own.owner, "command", own.takeOver())
		case errors.Is(err, skiff.ErrReadOnly):
			// A promotion changes no key of the queue, so each progress notification causes a try.
			if !errors.Is(refusal, skiff.ErrReadOnly) {
				w.Logger.Warn("queue waits, since its keys are read-only; to work on it here, promote the mirror")
			}
		case errors.Is(err, skiff.ErrConflict): // the key has changed, and the watch will report that
		default:
			return s, err
		}
		refusal = err
	}
	return nil, context.Cause(ctx) // not reached: a watch stops only with an error
}

// register writes the key of a new worker, with a new lease. If the queue has no owner, this
// cluster becomes it.
func (w *worker) register(ctx context.Context, own ownership) (*session, error) {
	if own.isForeign() {
		return nil, errOtherOwner
	}
	if !own.hasOwner {
		if _, err := w.db.PutIfAbsent(ctx, own.key, []byte(own.cluster)); err != nil {
			return nil, err
		}
	}

	lease, err := w.db.NewLease(ctx, w.TTL)
	if err != nil {
		return nil, err
	}

	s := newSession(w, own, lease)
	batch := new(leveldb.Batch)
	batch.Put(s.workerKey(s.id), nil)
	if _, err := lease.DB().WriteIf(ctx, batch, own.condition()); err != nil {
		_ = lease.Close(ctx) // otherwise it expires
		return nil, err
	}
	return s, nil
}
