// Package mirror replicates a key range asynchronously to a read-only copy in another cluster or in
// a local goleveldb. Use it for reads close to users, for reports, for disaster recovery, and to
// collect the data of many sites in one cluster.
//
// [Run] copies the range, and then follows it. The copy is, at each moment, what the source was at some
// version. Data and position are written together, so a mirror can be killed at any time and continues where
// it was. Several mirrors can have one source, and several sources one target, each under a prefix of its
// own. In a cluster the copy is read-only for everybody else, until [Promote].
//
// [Add] stores a mirror in its target, so that nobody has to supervise a process: the node that leads the target
// runs it, see [ServeStored].
package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/skiffdb/skiff"
)

// Options configures a mirror. The zero value copies all keys.
type Options struct {
	// Prefix selects the keys to copy, those that begin with it. In the target they begin with Into instead;
	// nil means that they keep their names. Into also names the mirror: there is one for each.
	Prefix, Into []byte

	// Exclude lists prefixes of keys in the source that are not copied.
	Exclude [][]byte

	// MapKey returns the key under which a key is copied, nil if it is not. Both are without Prefix and
	// Into. Two keys must not get the same one. Default: the same key.
	MapKey func(key []byte) []byte

	// MapValue returns the value that is copied, nil if the key is to be missing in the copy. The key is
	// that of the source, without Prefix. Default: the same value.
	//
	// With MapKey or MapValue, comparing both sides has to read all of the source. Set Compare after a
	// change of one of them.
	MapValue func(key, value []byte) []byte

	// Compare compares both sides at the start, also if the mirror could continue. It is needed to change
	// Prefix or Exclude.
	Compare bool

	// OnDifference says what a comparison does with data that no mirror has written, and if more than a tenth
	// of the target's keys (or MaxDeleted) would be deleted, or changed because the source is another cluster.
	// Default: the mirror stops with a [*DifferenceError]. The other choices imply Compare.
	OnDifference Choice
	MaxDeleted   float64 // 1 means all

	// Once ends Run when the copy has everything that the source had at the start.
	Once bool
	// Every is the interval at which the program calls Run, with Once. Mirrors of other sources into the same keys are
	// refused between the runs, too, until one was left out.
	Every time.Duration

	// Rate is the maximum number of bytes per second that are copied. Default: no limit.
	Rate int64

	// OnProgress is called after each step, and each second, by one goroutine at a time. It should return
	// soon.
	OnProgress func(Status)

	stored string // name of the stored mirror that runs, "" for none
}

// Choice is what a mirror does with keys in its range that the source does not have. If both have a key, the
// source's value replaces the other one.
type Choice int

const (
	Stop    Choice = iota // return a DifferenceError, and change nothing
	Merge                 // keep them
	Replace               // delete them
)

// Errors of a mirror.
var (
	// ErrOverlap means that another mirror writes to the same keys of the target, such as one of another source, or that
	// the source's keys come from the target.
	ErrOverlap = errors.New("mirrors overlap")
	// ErrTakenOver means that another process runs the same mirror now.
	ErrTakenOver = errors.New("another process has taken over this mirror")
	// ErrChanged means that an earlier run has copied other keys into the range. To change that, set Compare.
	ErrChanged = errors.New("the mirror was started with another prefix or other exclusions")
	// ErrIncomplete means that a copy is not complete: a first copy or a repair has not ended.
	ErrIncomplete = errors.New("the copy is not complete")
	// ErrPromoted means that the copy was promoted. Run it with [Merge] or [Replace] to make it a copy again.
	ErrPromoted = errors.New("the copy was promoted")
	// ErrRestored means that a copy is of another cluster than the source, or of writes that the source has lost.
	ErrRestored = errors.New("the source is another cluster than the copy's, or was restored; run the mirror, which compares both, and verify again")
	// ErrNoMirror means that the target has no mirror with the name.
	ErrNoMirror = errors.New("there is no such mirror")
)

// Run copies keys from source to target, and keeps the copy in step until ctx ends. It waits as long as one
// of the two cannot be reached and, except with Once, while the target's disks are full. It returns an error, before it has written anything, if it cannot work: if
// the source cannot be read or the target not written, if mirrors overlap, or if the target's limits are too
// small. Later it returns one if the mirror was promoted or taken over by another process, if it has lost
// its rights, or if a comparison has found too many differences.
//
// If another cluster was mirrored into the same keys a moment ago, Run waits for half a minute at most to see whether
// that goes on. Then, or if that happens at an interval, it returns [ErrOverlap], since the copy would alternate between
// the two.
//
// Both sides are compared, by hashes of ranges, if the history after the copy's version is gone, or if the
// source is another cluster than before, such as a restored one, or went on from an older copy of its disks. Then
// only what differs is copied.
func Run(ctx context.Context, source *skiff.DB, target Target, o Options) error {
	m, err := start(ctx, source, target, o)
	if err != nil {
		return wrap("start", err)
	}
	defer m.startHeartbeats(ctx)()
	for {
		if m.compare || m.record.Copying {
			err := m.repair(ctx)
			if errors.Is(err, ErrTakenOver) && !m.owned { // the first run of another process has begun at the same time
				if err = m.resume(ctx); err == nil {
					continue
				}
			}
			if err != nil {
				return wrap("compare", m.explain(ctx, err))
			}
			m.compare = false
		}
		err := m.follow(ctx)
		switch {
		case errors.Is(err, skiff.ErrCompacted), errors.Is(err, skiff.ErrCursor):
			m.compare = true // what has changed is not known any more
		case errors.Is(err, errCaughtUp):
			return nil
		default:
			return wrap("follow", m.explain(ctx, err))
		}
	}
}

// errCaughtUp ends a mirror that runs once.
var errCaughtUp = errors.New("caught up")

func wrap(op string, err error) error {
	if err == nil {
		return nil
	}
	return &Error{op, err}
}

// Error is the error of a mirror.
type Error struct {
	Op  string // what was tried
	Err error
}

func (e *Error) Error() string { return "mirror: " + e.Op + ": " + e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// Promote makes a copy writable for everybody, and stops its mirror: what that still sends is refused. into
// is [Options.Into]. The error is [ErrIncomplete] if the copy is not complete, unless incomplete is set.
//
// In a [LevelDB], Promote removes the mirror's record, so that programs find their own keys only. Then nothing shows that there was a
// mirror, and a run that starts later compares both sides as the first one did.
func Promote(ctx context.Context, target Target, into []byte, incomplete bool) error {
	for {
		r, err := target.load(ctx, into)
		if err == nil && r.Copying && !r.Promoted && !incomplete {
			err = ErrIncomplete
		}
		if err == nil {
			err = target.promote(ctx, &r)
		}
		if !errors.Is(err, ErrTakenOver) { // otherwise the mirror has written meanwhile
			return wrap("promote", err)
		}
	}
}
