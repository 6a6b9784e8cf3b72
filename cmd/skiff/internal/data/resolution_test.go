package data

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
)

// A result that is still unknown is an error, and nothing is printed.
func TestUnknownResultIsNotPrinted(t *testing.T) {
	for _, err := range []error{
		&skiff.Error{Op: "resolve", Kind: skiff.ErrUnknownOutcome},
		&skiff.Error{Op: "resolve", Kind: skiff.ErrUnknownOutcome, Err: skiff.ErrNotApplied},
		&skiff.Error{Op: "resolve", Kind: skiff.ErrNoLeader},
	} {
		var out strings.Builder
		if got := printResolved(&out, "table", 0, err); got != err || out.Len() > 0 {
			t.Errorf("%v: got %v and the output %q, want the same error and no output", err, got, out.String())
		}
	}
}
