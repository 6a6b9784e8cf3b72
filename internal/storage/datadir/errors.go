package datadir

import (
	"errors"
	"fmt"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// These errors match [errs.ErrMismatch].
var (
	// ErrForeign means that a directory is not empty and not a data directory either.
	ErrForeign error = &kindError{"holds other files", errs.ErrMismatch}
	// ErrNone means that a path is not a data directory: it has no skiff.json.
	ErrNone error = &kindError{"not the data directory of a node", errs.ErrMismatch}
)

// ErrGone means that a data directory that was in use is no longer at its path.
var ErrGone = errors.New("the data directory is gone")

// errWasm refuses a data directory in WebAssembly, which has neither file locks nor bbolt.
var errWasm error = &kindError{"data directories are not supported in WebAssembly; set InMemory", errors.ErrUnsupported}

// errWindows refuses a data directory on Windows. No test shows that a node's files survive a power
// loss there.
var errWindows error = &kindError{
	"data directories are not supported on Windows; use Linux or macOS, for example in WSL or a container",
	errors.ErrUnsupported,
}

// kindError is an error that matches a sentinel error, its kind, without repeating the sentinel's
// text.
type kindError struct {
	text string
	kind error
}

func (e *kindError) Error() string { return e.text }
func (e *kindError) Unwrap() error { return e.kind }

// InUseError means that another process has the directory open. It matches [errs.ErrInUse].
type InUseError struct {
	Dir    string
	Holder string // "pid 123, /ip4/…", as far as known
}

func (e *InUseError) Error() string {
	return fmt.Sprintf("data directory %s: in use by %s", e.Dir, e.Holder)
}

func (e *InUseError) Unwrap() error { return errs.ErrInUse }

// MismatchError means that the directory's identity differs from the requested identity. It matches
// [errs.ErrMismatch].
type MismatchError struct {
	Dir   string
	Field string // "format", "address", "log store" or "cluster id"
	Have  string // recorded in the directory
	Want  string // requested by the caller
}

func (e *MismatchError) Error() string {
	return fmt.Sprintf("data directory %s: has %s %q, not %q; %s", e.Dir, e.Field, e.Have, e.Want, e.advice())
}

func (e *MismatchError) Unwrap() error { return errs.ErrMismatch }

// advice tells the operator how to resolve the mismatch.
func (e *MismatchError) advice() string {
	switch e.Field {
	case "format":
		if e.Have == "1" {
			return "run commit e128fe1 of Skiff, the last one that reads it"
		}
		return "run a later version of Skiff, which wrote it"
	case "address":
		return "give each node its own directory, if two were swapped; or say that the node has moved (MovedFrom, --moved-from); another node begins with an empty directory"
	case "log store":
		return "open it with its own log store; or, if the other members have a leader, move the directory away and let the node join again"
	default: // "cluster id"
		return "join the cluster that it belongs to, or use another directory"
	}
}

// CorruptError means that a file is corrupt. It matches [errs.ErrCorrupt].
type CorruptError struct {
	File string
	Err  error
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s is damaged: %v; %s", e.File, e.Err, errs.RepairAdvice)
}

func (e *CorruptError) Unwrap() []error { return []error{errs.ErrCorrupt, e.Err} }
