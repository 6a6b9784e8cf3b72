package cli

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// This test covers the errors that real nodes cannot produce on demand. Package root tests the
// rest.
func TestHeadline(t *testing.T) {
	refused := func(port int) error {
		return errs.Unreachable(fmt.Sprint("/ip4/10.0.0.1/tcp/", port), errors.New("connect: connection refused"))
	}
	voters := func(problems ...string) error {
		e := &noLeaderError{error: skiff.ErrNoLeader}
		for i, text := range problems {
			v := skiff.MemberStatus{Address: fmt.Sprintf("/dns/db-%d/tcp/9490", i+1)}
			if text != "" {
				v.Cause = &skiff.HealthProblem{Detail: errs.Cause(v.Address, errors.New(text)).Detail}
			}
			e.voters = append(e.voters, v)
		}
		return e
	}
	for name, test := range map[string]struct {
		err  error
		want string
	}{
		"an uncommon error":            {errors.New("boom"), ""},
		"wrong usage":                  {Usagef("%w", skiff.ErrInUse), ""},
		"applied, but not everywhere":  {&skiff.Error{Kind: skiff.ErrNotEverywhere, Err: refused(1)}, ""},
		"refused for another reason":   {fmt.Errorf("%w by /dns/db-1/tcp/1: cluster mismatch", skiff.ErrPeerRefused), ""},
		"a key that imitates a reason": {&KeyError{[]byte("conflict: x"), fmt.Errorf("%w: y", skiff.ErrConflict)}, "conflict: y."},
		"a key that imitates an error": {fmt.Errorf("%q: boom", "/dns/a/tcp/1: node has failed: no space left on device"), ""},
		"a full quota":                 {syscall.EDQUOT, "disk full: no space left on this machine. Free some space and try again."},
		"an unknown outcome wins over its cause": {
			&skiff.Error{Kind: skiff.ErrUnknownOutcome, Err: errors.Join(skiff.ErrNoLeader, skiff.ErrNotApplied)},
			"unknown outcome: the write may or may not have been applied. Check its effect before you retry.",
		},
		"many nodes": {
			errors.Join(refused(1), refused(2), refused(1), refused(3), refused(4), refused(5)),
			"cannot reach 10.0.0.1:1, 10.0.0.1:2, 10.0.0.1:3 and 2 more: connection refused. " +
				"Check the address, and that the node is running.",
		},
		"half of the voters": {
			voters("", "i/o timeout", "", "connection refused"),
			"no quorum: 2 of 4 voters are reachable (db-2:9490: timeout; db-4:9490: connection refused).",
		},
		"an election": {
			voters("", "", "no such host"),
			"no leader: 2 of 3 voters are reachable (db-3:9490: unknown host), enough for a quorum, but none is elected yet.",
		},
		"voters unknown": {
			skiff.ErrNoLeader,
			"no leader: the cluster has no quorum, or an election is in progress. 'skiff peers' shows which nodes are down.",
		},
	} {
		if got := headline(test.err); got != test.want {
			t.Errorf("%s:\n got %q\nwant %q", name, got, test.want)
		}
	}
}

func FuzzHeadlineIsOneLine(f *testing.F) {
	f.Add("unreachable: /dns/a/tcp/1: timeout\nrefused: /unix/b: certificate")
	f.Add(`"conflict: \"": denied: too large: x`)
	f.Fuzz(func(t *testing.T, text string) {
		for _, kind := range []error{skiff.ErrDenied, skiff.ErrConflict, skiff.ErrInUse, skiff.ErrUnreachable, skiff.ErrPeerRefused} {
			if got := headline(fmt.Errorf("%w: %s", kind, text)); strings.Contains(got, "\n") {
				t.Errorf("the headline is %q, want a single line", got)
			}
		}
	})
}
