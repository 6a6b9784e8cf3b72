package session

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Receipt identifies an applied write.
type Receipt struct {
	Version uint64 // Raft log index
	Seq     uint64 // sequence number in the session
	Kept    *Kept  // nil unless Write.Keep was set
}

// Kept refers to the result of an applied write that the cluster retains on request; see
// Write.Keep. Token looks the result up.
type Kept struct {
	Token  Token
	Forget func() // releases the result; call it at most once
}

// ErrTooOld is the cause of an ErrConflict if a condition refers to a version so old that the state
// machine can no longer check it.
var ErrTooOld = errors.New("the read set is too old to be validated")

// errCancelled is the cause of an ErrNotApplied if a Resolve reached the Raft log before the write.
var errCancelled = errs.NewControl("cancelled when its result was requested")

// errBadResult means that a node sent a result that does not match the command.
var errBadResult = errors.New("malformed result")

// resultOf returns the result of the write with sequence number seq, or ErrSessionExpired if the
// state machine no longer has the result. encoded is the write, and is used to explain a rejection.
// It is nil if the result may belong to a different write with the same sequence number.
func resultOf(outcome command.Outcome, seq uint64, encoded []byte) (Receipt, error) {
	switch outcome.Status {
	case command.StatusOK:
	case command.StatusCancelled:
		return Receipt{}, errs.WithCause(errs.ErrNotApplied, errCancelled)
	case command.StatusDenied, command.StatusNoAdministrator, command.StatusInvalid:
		return Receipt{}, AccessError(outcome.Status)
	default:
		return Receipt{}, errs.ErrSessionExpired
	}
	if rejection, rejected := outcome.RejectionOf(seq); rejected {
		if needIndex, denied := rejection.MissingPermission(); denied {
			return Receipt{}, errs.WithCause(errs.ErrDenied, deniedCause(encoded, needIndex))
		}
		if opIndex, unchosen := rejection.OpWithoutExpiry(); unchosen {
			return Receipt{}, errs.WithCause(errs.ErrTTLUnspecified, noExpiryCause(encoded, opIndex))
		}
		if rejection.IsTooMuchIndexWork() {
			return Receipt{}, errs.WithCause(errs.ErrTooLarge, ErrIndexWork)
		}
		if opIndex, refused := rejection.OpRefusedByIndex(); refused {
			return Receipt{}, errs.WithCause(errs.ErrRejected, indexCause(encoded, opIndex))
		}
		if opIndex, readOnly := rejection.ReadOnlyOp(); readOnly {
			return Receipt{}, errs.WithCause(errs.ErrReadOnly, readOnlyCause(encoded, opIndex))
		}
		if rejection.TooOld {
			return Receipt{}, errs.WithCause(errs.ErrConflict, ErrTooOld)
		}
		return Receipt{}, errs.WithCause(errs.ErrConflict, conflictCause(encoded, rejection))
	}
	return Receipt{Version: outcome.Index, Seq: seq}, nil
}

// AccessError converts the state machine's status for a change of permissions into an error, or nil.
func AccessError(s command.Status) error {
	switch s {
	case command.StatusOK:
		return nil
	case command.StatusDenied:
		return errs.WithCause(errs.ErrDenied, errors.New("only a member or an admin may change permissions"))
	case command.StatusNoAdministrator:
		return errs.WithCause(errs.ErrRejected, access.ErrNoAdministrator)
	}
	return errs.WithCause(errs.ErrRejected, access.ErrInvalid)
}

// Conflict is the cause of an ErrConflict.
type Conflict struct {
	Condition int    // index of the first condition that failed
	Key       string // the condition's key, or the start of a range
	Reason    error
}

func (c *Conflict) Error() string { return c.Reason.Error() }

// conflictCause returns an error that describes which condition of the encoded write has failed. It
// returns nil if encoded is nil.
func conflictCause(encoded []byte, r command.Rejection) error {
	if encoded == nil {
		return nil
	}
	w, err := command.DecodeWrite(encoded)
	switch {
	case err != nil:
		return err
	case int(r.Condition) >= len(w.Conditions): // the conditions held, and an append failed
		return errors.New("the generated key already exists")
	}
	violated := int(r.Condition)
	return &Conflict{
		Condition: violated,
		Key:       conflictKey(w.Conditions, violated),
		Reason:    describeViolation(w.Conditions[violated]),
	}
}

// Denial is the cause of an ErrDenied from the state machine. Its result names no role, so only a
// node can say which grant is missing.
type Denial struct{ Need access.Need }

func (d *Denial) Error() string { return fmt.Sprintf("the caller may not %v", d.Need) }

// deniedCause returns an error that names the missing permission, or nil if encoded is nil.
// needIndex is the position of that permission among those that the encoded write needs.
func deniedCause(encoded []byte, needIndex int) error {
	if encoded == nil {
		return nil
	}
	w, err := command.DecodeWrite(encoded)
	if err != nil {
		return err
	}
	if needs := access.Needs(w.Ops, w.Conditions); needIndex < len(needs) {
		return &Denial{Need: needs[needIndex]}
	}
	return nil
}

// readOnlyCause returns an error that explains why the operation at opIndex of the encoded write
// was refused as read-only, or nil if encoded is nil.
func readOnlyCause(encoded []byte, opIndex int) error {
	if encoded == nil {
		return nil
	}
	w, err := command.DecodeWrite(encoded)
	switch {
	case err != nil || opIndex >= len(w.Ops):
		return err
	case keyspace.Owners.Has(w.Ops[opIndex].Key): // the operation claims ownership of a prefix
		return errors.New("there are too many owners")
	case indexing.Space.Has(w.Ops[opIndex].Key):
		return errors.New("only the cluster writes the entries of an index")
	}
	return fmt.Errorf("only the owner of its prefix can change key %s", keyspace.Describe(w.Ops[opIndex].Key))
}

// ErrIndexWork is the cause of an ErrTooLarge that no setting can raise. Smaller writes succeed.
var ErrIndexWork = fmt.Errorf("the write would change over %d MiB of index records; write fewer rows at once",
	indexing.MaxWork>>20)

// ErrNoRoomForIndex is the cause of an ErrRejected for the definition of one index too many.
var ErrNoRoomForIndex = fmt.Errorf(
	`the limits are %d indexes of a table, and %d in a cluster; drop one ("skiff sizes" lists them)`,
	indexing.MaxPerTable, indexing.MaxIndexes)

// indexCause returns an error that explains why an index has refused the operation at opIndex of the
// encoded write, or nil if encoded is nil.
func indexCause(encoded []byte, opIndex int) error {
	if encoded == nil {
		return nil
	}
	w, err := command.DecodeWrite(encoded)
	if err != nil || opIndex >= len(w.Ops) {
		return err
	}

	record, _ := indexing.Parse(w.Ops[opIndex].Key)
	if record.Kind == indexing.KindDeclaration {
		return record.OtherFunctionError(record.Rest)
	}
	return fmt.Errorf("no room for index %.100q: %w", record.Name, ErrNoRoomForIndex)
}

// noExpiryCause returns an error that names the key of the operation at opIndex of the encoded write,
// and the caller's choices. It returns nil if encoded is nil.
func noExpiryCause(encoded []byte, opIndex int) error {
	if encoded == nil {
		return nil
	}
	w, err := command.DecodeWrite(encoded)
	if err != nil || opIndex >= len(w.Ops) {
		return err
	}

	key := w.Ops[opIndex].Key
	if w.Lifetimes()[string(key)].Expiry == command.ExpiryKept {
		return fmt.Errorf("key %s does not exist, so it has no TTL to keep; use WithTTL or WithoutTTL",
			keyspace.Describe(key))
	}
	return fmt.Errorf("key %s expires, and this write would make it permanent; "+
		"use KeepTTL, WithTTL, WithoutTTL or a lease's handle", keyspace.Describe(key))
}

// conflictKey returns the key on which conflicting transactions queue for their retries. That is
// normally the key of the violated condition. If an iterator scanned up to that key, it is the
// start of the scanned range. The reason is work queues: their consumers all scan from the same
// start, while the first key in the range keeps changing.
func conflictKey(conditions []command.Condition, violated int) string {
	c := conditions[violated]
	if violated > 0 {
		before := conditions[violated-1]
		if before.Kind == command.CondRange && bytes.Equal(before.Limit, c.Key) {
			return string(before.Key)
		}
	}
	return string(c.Key)
}

// describeViolation returns why a condition did not hold.
func describeViolation(c command.Condition) error {
	if record, ok := indexing.Parse(c.Key); ok {
		return fmt.Errorf("%s has changed", record.Describe())
	}

	key := keyspace.Describe(c.Key)
	switch {
	case c.Kind == command.CondRange:
		return fmt.Errorf("a key in the range that starts at %s has changed", key)
	case c.Kind == command.CondPresent:
		return fmt.Errorf("key %s does not exist", key)
	case c.Kind == command.CondValue:
		return fmt.Errorf("key %s has another value or none", key)
	case c.Version == 0:
		return fmt.Errorf("key %s exists", key)
	}
	return fmt.Errorf("key %s is not of version %d any more", key, c.Version)
}

// covers reports whether outcomes cover exactly the sequence numbers in span, in order and without
// gaps.
func covers(outcomes []command.Outcome, span command.Span) bool {
	next := span.First
	for _, o := range outcomes {
		if o.First != next || o.Count == 0 {
			return false
		}
		next = o.End()
	}
	return next == span.End() && span.Count > 0
}

// isForgotten reports whether a command applied nothing because the state machine has dropped its
// session, or the deduplication records of all its writes.
func isForgotten(res command.Result) bool {
	if res.Status != command.StatusOK {
		return true
	}
	for _, o := range res.Outcomes {
		if o.Status != command.StatusForgotten {
			return false
		}
	}
	return len(res.Outcomes) > 0
}
