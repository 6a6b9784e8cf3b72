package table

import (
	"context"
	"errors"
	"fmt"

	"github.com/skiffdb/skiff"
)

// The function of [Table.Update] returns Remove or Keep as its error, unwrapped, in the way that a
// function of fs.WalkDir returns fs.SkipDir. Update does not return them.
//
//nolint:staticcheck // no Err prefix, since they report no failure
var (
	// Remove deletes the row, if it exists. Update returns the zero value.
	Remove = errors.New("table: Remove is only for the function of Table.Update, and must not be wrapped")
	// Keep writes nothing, so the row keeps its version and its TTL. Update returns the current
	// value, or the zero value if there is no row.
	Keep = errors.New("table: Keep is only for the function of Table.Update, and must not be wrapped")
)

// DecodeError is the error of a stored row that the table's codecs cannot decode. To repair the
// row, overwrite or delete it. If its key does not decode, pass Key to [skiff.DB.Delete].
type DecodeError struct {
	Key []byte // as in the database, with the table's prefix
	Err error
}

func (e *DecodeError) Error() string {
	return fmt.Sprintf("table: decode row %.200q: %v", e.Key, e.Err)
}

// Unwrap returns the codec's error.
func (e *DecodeError) Unwrap() error { return e.Err }

// rejection returns the error of a call that the table refuses. op precedes the table's name.
func (t *Table[K, V]) rejection(op string, reason error) error {
	return &skiff.Error{Op: fmt.Sprintf("%s table %q", op, t.prefix), Kind: skiff.ErrRejected, Err: reason}
}

// updateError returns an error of Update that matches outcome, such as skiff.ErrNotApplied, and no
// other outcome, even if reason is the result of another write.
func updateError(outcome, reason error) error {
	return &skiff.Error{Op: "update", Kind: outcome, Err: foreignCause{reason}}
}

// failedRead returns the error of a write whose read has failed. A read's error does not say whether
// the write was applied, so failedRead adds that.
func failedRead(err error) error {
	if errors.As(err, new(*skiff.Error)) && !errors.Is(err, skiff.ErrRejected) {
		return updateError(skiff.ErrNotApplied, err)
	}
	return err
}

// versionConflict returns the error of a write whose row no longer has a version.
func versionConflict(key []byte, version uint64) error {
	changed := fmt.Errorf("key %.200q is not of version %d any more", key, version)
	return &skiff.Error{Op: "write", Kind: skiff.ErrConflict, Err: changed}
}

// isVersionConflict reports whether err is a conflict, other than a duplicate in a unique index.
func isVersionConflict(err error) bool {
	return errors.Is(err, skiff.ErrConflict) && !errors.As(err, new(*DuplicateError))
}

// lastingDuplicate is a *DuplicateError for errors.As, but does not match skiff.ErrConflict.
type lastingDuplicate struct{ error }

func (d lastingDuplicate) As(target any) bool { return errors.As(d.error, target) }

// contextCause returns an error that matches both the Err and the cause of a context that is done.
func contextCause(ctx context.Context) error {
	if reason := context.Cause(ctx); reason != ctx.Err() {
		return foreignCause{fmt.Errorf("%w: %w", ctx.Err(), reason)}
	}
	return ctx.Err()
}

// foreignCause wraps an error that may be the result of another operation. It hides that
// operation's outcome, such as skiff.ErrNotApplied, from errors.Is, so that the caller does not
// take it for the outcome of its own call.
type foreignCause struct{ error }

// Is matches the wrapped error, except for outcomes and rejections, which may describe the other
// operation.
func (c foreignCause) Is(target error) bool {
	switch target {
	case skiff.ErrNotApplied, skiff.ErrUnknownOutcome, skiff.ErrNotEverywhere, skiff.ErrNotFound:
		return false
	}
	return !errors.Is(target, skiff.ErrRejected) && errors.Is(c.error, target)
}

// As matches everything except a *skiff.Error, whose outcome and token belong to the other
// operation.
func (c foreignCause) As(target any) bool {
	_, wantsSkiffError := target.(**skiff.Error)
	return !wantsSkiffError && errors.As(c.error, target)
}
