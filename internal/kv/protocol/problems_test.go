package protocol

import (
	"errors"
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
