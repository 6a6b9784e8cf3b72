// Package mirror replicates a key range asynchronously to a read-only copy in another cluster or in
// a local goleveldb. Use it for reads close to users, for reports, for disaster recovery, and to
// collect the data of many sites in one cluster.
//
// [Run] makes an initial copy of the range, and then applies the source's changes. Except while
// [Status.Copying] is set, the copy equals the source at some past version. Data and position are
// written atomically, so a mirror can be killed at any time and resumes where it stopped. Several
// mirrors can share a source. Several sources can share a target, each under its own prefix. In a
// cluster, the copy is read-only for all other clients until [Promote].
//
// The copy has the source's expiries, but only the source deletes keys until the copy is promoted.
//
// [Add] stores a mirror's configuration in the target cluster. The target's leader then runs the
// mirror, so no separate process is needed; see [ServeStored].
package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/session"
)

// Options configures a mirror. The zero value copies all keys.
type Options struct {
	// Prefix selects the source keys to copy. Into replaces Prefix in the target; nil means that
	// the keys stay the same. Into also identifies the mirror: a target has at most one mirror per
	// Into.
	Prefix, Into []byte

	// Exclude lists prefixes of keys in the source that are not copied.
	Exclude [][]byte

	// MapKey maps a source key to its target key, or returns nil to skip the key. The argument
	// excludes Prefix, and the result excludes Into. Two source keys must not map to the same
	// target key. Default: the same key.
	MapKey func(key []byte) []byte

	// MapValue returns the value to store in the target, or nil to leave the key out of the copy.
	// key is the source key without Prefix. Default: the same value.
	//
	// With MapKey or MapValue, a comparison has to read the whole source range. Set Compare after
	// you change either function.
	MapValue func(key, value []byte) []byte

	// Compare forces a comparison of both sides at the start, even if the mirror could resume. It
	// is required after a change of Prefix or Exclude.
	Compare bool

	// OnDifference decides what happens if a comparison would destroy data in the target:
	//   - data that no mirror has written,
	//   - any key or value, if the source is another cluster than before, or was rolled back, or
	//   - more than the fraction MaxDeleted of the target's keys. Deletions count, and so do
	//     overwrites if Prefix or Exclude has changed.
	//
	// By default the mirror stops with a [*DifferenceError]. The other choices imply Compare, and hold
	// for one comparison. A later run with the same choice behaves as if it had none, except with Accept.
	OnDifference Choice
	MaxDeleted   float64 // default 0.1; 1 means all keys

	// Accept confirms a choice that an earlier run has used, for the state in a [*RepeatedChoiceError].
	Accept string

	// Once makes Run return when the copy contains everything that the source had when Run started.
	Once bool
	// Every is the interval at which the program calls Run with Once. It reserves the range between
	// runs: mirrors of other sources into the same keys are refused until twice this time has
	// passed without a run.
	Every time.Duration

	// Rate limits copying, in bytes per second. Default: no limit.
	Rate int64

	// OnProgress is called after each step and once per second, never concurrently. It should
	// return quickly.
	OnProgress func(Status)

	storedName string // Stored.Name if this run is a stored mirror, otherwise ""
}

// Choice selects how a mirror treats target keys in its range that the source does not have. With
// Merge and Replace, a key that exists on both sides gets the source's value.
type Choice int

const (
	Stop    Choice = iota // return a DifferenceError, and change nothing
	Merge                 // keep them
	Replace               // delete them
)

// Errors of a mirror.
var (
	// ErrOverlap means that another mirror, for example of another source, writes to the same
	// target keys, or that the mirror would create a replication cycle.
	ErrOverlap = errors.New("mirrors overlap")
	// ErrTakenOver means that another process now runs the same mirror.
	ErrTakenOver = errors.New("another process has taken over this mirror")
	// ErrChanged means that Prefix or Exclude differs from the previous run. Set Compare to accept
	// the change.
	ErrChanged = errors.New("the mirror was previously run with a different prefix or different exclusions")
	// ErrIncomplete means that the initial copy or a repair has not finished.
	ErrIncomplete = errors.New("the copy is not complete")
	// ErrDeadlines means that a promotion would make keys with a deadline permanent. Set
	// [PromoteOptions.Permanent] to allow that.
	ErrDeadlines = errors.New("a goleveldb cannot expire keys, and the copy has keys with a deadline")
	// ErrUnfinished means that a promotion has failed after it made the copy writable.
	ErrUnfinished = errors.New("the copy is writable, but its keys may not expire until it is promoted again")
	// ErrPromoted means that the copy was promoted. Run the mirror with [Merge] or [Replace] to
	// make the range a copy again.
	ErrPromoted = errors.New("the copy was promoted")
	// ErrRestored means that the copy was made from a different cluster than the source, or
	// contains writes that the source has since lost.
	ErrRestored = errors.New("the copy was made from a different cluster, or the source was restored; " +
		"run the mirror, which compares both sides, and verify again")
	// ErrNoMirror means that the target has no such mirror.
	ErrNoMirror = errors.New("there is no such mirror")
)

// Run copies keys from source to target, and keeps the copy in sync until ctx is done. Once
// started, it waits while either side is unreachable. Unless Once is set, it also waits while the
// target's disks are full.
//
// Run fails before it writes anything if the source is not readable, the target is not writable,
// mirrors overlap, or the target's size limits are too small. It fails later if the copy is
// promoted, another process takes over the mirror, the mirror loses its permissions, or a
// comparison finds too many differences. It returns a [*skiff.LevelError] if either cluster is below
// feature level 10.
//
// If another cluster was recently mirrored into the same keys, Run waits up to 30 s to see whether
// that mirror is still active. If it is, or if it runs periodically and was active within twice
// [Options.Every], Run returns [ErrOverlap]. Otherwise the copy would alternate between the two
// sources.
//
// Run compares both sides, by range hashes unless MapKey or MapValue is set, and copies only the
// differences. It does so on the first run, with [Options.Compare], and in these cases:
//   - The source has compacted its history after the copy's version.
//   - The source is a different cluster than before, for example one restored from a backup.
//   - The source was rolled back to an earlier state of its disks.
//
// In the last two cases, the copy may be the only one of the latest writes. Run then deletes and
// overwrites nothing without [Merge] or [Replace].
func Run(ctx context.Context, source *skiff.DB, target Target, o Options) error {
	if !o.Once {
		ctx = client.RetryRefusals(ctx)
	}

	m, err := start(ctx, source, target, o)
	if err != nil {
		return wrap("start", err)
	}

	stopHeartbeats := m.startHeartbeats(ctx)
	defer stopHeartbeats()

	for {
		if m.needsComparison || m.record.Copying {
			err := m.repair(ctx)
			if errors.Is(err, ErrTakenOver) && !m.ownsRange { // another process won the race to create the record
				if err = m.resume(ctx); err == nil {
					continue
				}
			}
			if err != nil {
				return wrap("compare", m.detectPromotion(ctx, err))
			}
			m.needsComparison = false
		}

		err := m.follow(ctx)
		switch {
		case errors.Is(err, skiff.ErrCompacted):
			m.needsComparison = true // the changes since the cursor are unavailable
		case errors.Is(err, session.ErrIndexWork):
			m.needsComparison = true // only a repair may split a commit, because it reports Status.Copying
		case errors.Is(err, skiff.ErrCursor):
			m.needsComparison = true
			m.refusedCursor = true
		case errors.Is(err, errCanMark):
			if err := m.markExpiries(ctx); err != nil {
				return wrap("copy expiries", m.detectPromotion(ctx, err))
			}
		case errors.Is(err, errCaughtUp):
			return nil
		default:
			return wrap("follow", m.detectPromotion(ctx, err))
		}
	}
}

// errCaughtUp stops a run with Options.Once.
var errCaughtUp = errors.New("caught up")

func wrap(op string, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Op: op, Err: err}
}

// Error wraps the errors of this package with the operation that failed.
type Error struct {
	Op  string // the operation that failed
	Err error
}

func (e *Error) Error() string { return "mirror: " + e.Op + ": " + e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }
