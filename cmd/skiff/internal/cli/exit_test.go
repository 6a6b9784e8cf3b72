package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

func TestOutcomes(t *testing.T) {
	for _, test := range []struct {
		err  error
		want Outcome
	}{
		{nil, Outcome{0, "ok"}},
		{errors.New("disk full"), Outcome{1, "error"}},
		{Usagef("wrong"), Outcome{2, "usage"}},
		{&skiff.OptionError{Field: "Dir", Reason: "is empty"}, Outcome{2, "usage"}},
		{&skiff.Error{Op: "put", Kind: skiff.ErrUnknownOutcome, Err: skiff.ErrNoLeader}, Outcome{8, "unknown_outcome"}},
		{
			fmt.Errorf("line 1: %w", &skiff.Error{Op: "put", Kind: skiff.ErrUnknownOutcome, Err: skiff.ErrUnreachable}),
			Outcome{8, "unknown_outcome"},
		},
		{&skiff.Error{Op: "put", Kind: skiff.ErrNotApplied, Err: skiff.ErrNoLeader}, Outcome{5, "no_leader"}},
		{&skiff.Error{Op: "put", Kind: skiff.ErrNotApplied, Err: context.DeadlineExceeded}, Outcome{1, "error"}},
		{leveldb.ErrNotFound, Outcome{3, "not_found"}},
		{AlreadyReported(leveldb.ErrNotFound), Outcome{3, "not_found"}},
		{&skiff.Error{Op: "commit", Kind: skiff.ErrConflict}, Outcome{4, "conflict"}},
		{&skiff.Error{Op: "get", Kind: skiff.ErrNoLeader}, Outcome{5, "no_leader"}},
		{fmt.Errorf("%w: nodes differ", ErrUnhealthy), Outcome{5, "unhealthy"}},
		{&skiff.Error{Op: "dial", Err: skiff.ErrUnreachable}, Outcome{6, "unreachable"}},
		{&skiff.Error{Op: "dial", Err: skiff.ErrPeerRefused}, Outcome{7, "refused"}},
	} {
		if got := OutcomeOf(test.err); got != test.want {
			t.Errorf("%v: %v, want %v", test.err, got, test.want)
		}
	}
}

// TestKindsOfWriteErrorsInJSON checks that the JSON error tells a program whether a write is safe
// to retry.
func TestKindsOfWriteErrorsInJSON(t *testing.T) {
	for _, test := range []struct {
		err  *skiff.Error
		want string // the JSON fields after the message
	}{
		{&skiff.Error{Kind: skiff.ErrNotApplied}, `"kind":"error","exit":1,"not_applied":true}`},
		{&skiff.Error{Kind: skiff.ErrNotApplied, Err: skiff.ErrNoLeader}, `"kind":"no_leader","exit":5,"not_applied":true}`},
		{&skiff.Error{Kind: skiff.ErrConflict}, `"kind":"conflict","exit":4}`},
		{&skiff.Error{Kind: skiff.ErrTooLarge}, `"kind":"error","exit":1}`},
		{
			&skiff.Error{Kind: skiff.ErrUnknownOutcome, Token: "T1"},
			`"kind":"unknown_outcome","exit":8,"unknown_outcome":true,"token":"T1"}`,
		},
		{
			&skiff.Error{Kind: skiff.ErrUnknownOutcome, Err: skiff.ErrNotApplied},
			`"kind":"unknown_outcome","exit":8,"unknown_outcome":true}`,
		},
	} {
		var out strings.Builder
		Report(&out, test.err, true)
		if !strings.HasSuffix(out.String(), ","+test.want+"\n") {
			t.Errorf("%v: %s, want %s", test.err, out.String(), test.want)
		}
	}
}
