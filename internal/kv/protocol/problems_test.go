package protocol

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Problems arrive with any wording, through wrappers without Unwrap, and with unknown codes.
func TestProblemsCrossTheWire(t *testing.T) {
	want := []problem.Problem{
		{Code: "from_the_future", Detail: "a\nb\x01"},
		{Code: problem.Unreachable, Member: "/dns/a/tcp/1", Detail: "connection refused"},
	}
	cause := problem.With(errs.Unreachable("/dns/a/tcp/1", errors.New("connect: connection refused")), want[0])
	sent := EncodeError(errs.WithCause(errs.ErrNotApplied, cause))

	if got := problem.All(DecodeError(EncodeError(DecodeError(sent)))); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}

	// Version 0.19.0 takes each byte from 1 to 31 for a sentinel error.
	remote, _ := errors.AsType[*wire.RemoteError](sent)
	_, problems, _ := bytes.Cut(remote.Detail, []byte{0})
	if len(problems) == 0 || slices.Min(problems) < 32 {
		t.Errorf("got %q after the codes, want no byte below 32", problems)
	}
}

// Malformed or excessive problems cost neither the error nor much memory.
func TestDecodedProblemsAreBounded(t *testing.T) {
	for encoded, want := range map[string]int{
		`[{"code":"a","from_the_future":1}]`: 1,
		`[{"code":"a"`:                       0,
		`[{"code":1}]`:                       0,
		`null`:                               0,

		"[" + strings.Repeat("{},", 20_000) + "{}]":                   maxProblems,
		`[{"detail":"` + strings.Repeat("a", maxProblemBytes) + `"}]`: 0,
	} {
		remote, _ := errors.AsType[*wire.RemoteError](EncodeError(errs.ErrNoSpace))
		remote.Detail = append(remote.Detail, encoded...)

		err := DecodeError(remote)
		if got := len(problem.All(err)); got != want || !errors.Is(err, errs.ErrNoSpace) {
			t.Errorf("%.40s: got %v with %d problems, want ErrNoSpace with %d", encoded, err, got, want)
		}
	}
}

// Only the text of a node of 0.19.0 is searched for problems.
func TestProblemsOfVersion0190(t *testing.T) {
	for text, want := range map[string][]problem.Problem{
		"not enough disk space, even for deletions: a":     {{Code: problem.NoSpaceForDeletions}},
		"no leader: /dns/a/tcp/1 does not take leadership": {{Code: problem.NoSuccessor}},
		"key of 9 bytes, the limit is 8 (MaxKeySize)":      {{Code: problem.MaxKeySize}},
		TooManyWatches(errs.ErrRejected).Error():           {{Code: problem.TooManyWatches}},
		fmt.Sprintf("conflict: key %q", "(MaxKeySize)"):    nil,
		"unreachable: /dns/a/tcp/1: lookup a: no such host": {
			{Code: problem.Unreachable, Member: "/dns/a/tcp/1", Detail: "unknown host"},
		},
	} {
		if got := problem.All(DecodeError(&wire.RemoteError{Message: text})); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
		if got := problem.All(DecodeError(EncodeError(errors.New(text)))); got != nil {
			t.Errorf("%s from this version: got %v, want none", text, got)
		}
	}
}
