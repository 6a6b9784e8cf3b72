package tablehook

import (
	"errors"

	"github.com/skiffdb/skiff/internal/kv/session"
)

// GroupCommit tracks the commit that concurrent calls of Table.Update share.
type GroupCommit struct{ session.Shared }

// CallerLeft reports whether a GroupCommit was not applied because one of its callers has left.
func CallerLeft(err error) bool { return errors.Is(err, session.ErrCallerLeft) }
