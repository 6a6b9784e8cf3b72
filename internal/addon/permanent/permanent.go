// Package permanent tells the loops of lock.Every and queue.Work which errors they must not retry.
package permanent

import (
	"errors"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

var hooks = hook.Get[hook.Locks[*skiff.DB, *skiff.Lease, skiff.Condition]]()

// onAnyHandle has the errors that are permanent for both nodes and clients.
var onAnyHandle = []error{
	skiff.ErrDenied, skiff.ErrTooLarge, skiff.ErrConditionEnded, skiff.ErrOtherCluster,
	leveldb.ErrClosed, leveldb.ErrReadOnly,
}

// Is reports whether each retry on db would fail with err too.
func Is(db *skiff.DB, err error) bool {
	matches := func(target error) bool { return errors.Is(err, target) }
	if slices.ContainsFunc(onAnyHandle, matches) || errors.As(err, new(*skiff.OptionError)) {
		return true
	}

	// A client fails over. Its lost views and timeouts only name a stopped node as their cause.
	return hooks.IsEmbedded(db) && protocol.HasStopped(err)
}
