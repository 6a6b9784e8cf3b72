package snapshot

import (
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// retryFullAfter is how long transfers are rejected after a transfer has filled the disk, unless
// the state's size or the free space changes. The announced size includes deleted data, so only an
// attempt shows whether a state fits.
const retryFullAfter = 10 * time.Minute

// noSpaceBackoff remembers the last transfer that did not fit on the disk, so that the leader does
// not send the same state over and over. It is safe for concurrent use.
type noSpaceBackoff struct {
	mu         sync.Mutex
	at         time.Time // when the transfer failed; zero if no transfer did
	size, free int64     // the announced size, and the free space after the cleanup
}

// record remembers a failed transfer if the disk was full, and then adds the sizes to the error.
// Other errors are returned unchanged.
func (l *noSpaceBackoff) record(err error, size, free int64) error {
	if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.at = time.Now()
	l.size = size
	l.free = free
	return fmt.Errorf("%w: %w", NoSpace(size, free), err)
}

// check returns an error if a transfer would likely fail like the recorded transfer. It ignores
// small changes, because both the size and the free space fluctuate.
func (l *noSpaceBackoff) check(size, free int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	failedRecently := !l.at.IsZero() && time.Since(l.at) < retryFullAfter
	margin := l.size / 16
	mayFitNow := free > l.free+margin || size < l.size-margin
	if !failedRecently || mayFitNow {
		return nil
	}
	return NoSpace(size, free)
}

// NoSpace returns the error for a state of about size bytes that does not fit into free bytes.
func NoSpace(size, free int64) error {
	return fmt.Errorf("%w: a second copy of the state needs about %d MiB, has %d; free space on this node's disk",
		errs.ErrNoSpace, size>>20+1, free>>20)
}
