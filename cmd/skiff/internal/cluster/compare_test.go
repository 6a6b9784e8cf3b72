package cluster

import (
	"errors"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func TestCompareChecksums(t *testing.T) {
	at := func(index uint64, sum byte) cli.Answer[skiff.Checksum] {
		return cli.Answer[skiff.Checksum]{Address: "a", Value: skiff.Checksum{Index: index, Sum: [32]byte{sum}}}
	}
	down := cli.Answer[skiff.Checksum]{Address: "b", Err: &skiff.Error{Op: "dial", Kind: skiff.ErrUnreachable}}
	for name, test := range map[string]struct {
		answers  []cli.Answer[skiff.Checksum]
		mismatch error
		final    bool
	}{
		"equal":                {[]cli.Answer[skiff.Checksum]{at(1, 1), at(1, 1)}, nil, true},
		"differ":               {[]cli.Answer[skiff.Checksum]{at(1, 1), at(2, 2), at(1, 2)}, cli.ErrUnhealthy, true},
		"at different indices": {[]cli.Answer[skiff.Checksum]{at(1, 1), at(2, 2)}, cli.ErrUnhealthy, false},
		"one unreachable":      {[]cli.Answer[skiff.Checksum]{at(1, 1), down, at(1, 1)}, skiff.ErrUnreachable, true},
	} {
		mismatch, final := compareChecksums(test.answers)
		if !errors.Is(mismatch, test.mismatch) || final != test.final {
			t.Errorf("%s: got %v, final %v, want %v, final %v", name, mismatch, final, test.mismatch, test.final)
		}
	}
}
