package errs

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"runtime/debug"
	"syscall"
)

// RepairAdvice tells the operator how to repair a node whose data is damaged. The node cannot know
// whether its directory is the last copy of the data, so the advice must never destroy it. If the
// other members have a leader, a majority has the data. A single intact member is not enough to
// readmit the others.
const RepairAdvice = "if the other members have a leader while this node is down, move the data directory away and restart the node; " +
	"otherwise keep it, and restore a backup"

// RetryAdvice precedes any advice to restore a backup, which loses writes, if the damage
// [MayBeTransient]. It takes the action to repeat, such as "restart the node".
func RetryAdvice(action string) string {
	return "this can be transient, so check the disk and " + action + ". If the error stays, "
}

// diskErrors matches Go's texts of EIO, EBADMSG, ESTALE, ENOLCK, ENOSPC, EDQUOT and EACCES.
var diskErrors = regexp.MustCompile(`input/output error|bad message|stale (NFS )?file handle|` +
	`no locks available|no space left on device|dis[ck] quota exceeded|permission denied`)

// MayBeTransient reports whether a description of damage names an I/O error, a full disk or denied
// access. The data may then be intact. It takes a text because statistics and reports have no more.
func MayBeTransient(damage string) bool { return diskErrors.MatchString(damage) }

// Corruptf returns an ErrCorrupt with a description of the damage, and RepairAdvice.
func Corruptf(format string, args ...any) error {
	return fmt.Errorf("%w: %w; %s", ErrCorrupt, fmt.Errorf(format, args...), RepairAdvice)
}

// CatchCorruption calls do and returns its error. It converts a panic, such as a library raises on
// a damaged file, into an ErrCorrupt. That includes a memory fault in a memory-mapped file.
// Libraries also panic with operating system errors, which CatchCorruption returns unchanged.
func CatchCorruption(do func() error) (err error) {
	// Turn memory faults into panics now, and restore the previous setting on return.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		p := recover()
		cause, isError := p.(error)
		switch {
		case p == nil:
		case isError && (errors.Is(cause, ErrCorrupt) || FromOS(cause)):
			err = cause
		default:
			err = Corruptf("%v", p)
		}
	}()
	return do()
}

// FromOS reports whether an error comes from the operating system, such as for a full disk.
func FromOS(err error) bool {
	var path *fs.PathError
	var errno syscall.Errno
	return errors.As(err, &path) || errors.As(err, &errno)
}
