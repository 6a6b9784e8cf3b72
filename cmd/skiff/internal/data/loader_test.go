package data

import (
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/syndtr/goleveldb/leveldb"
)

func TestRetryableErrors(t *testing.T) {
	for kind, want := range map[error]bool{
		skiff.ErrUnknownOutcome: true, skiff.ErrNoLeader: true, skiff.ErrUnreachable: true, skiff.ErrNotRunning: true,
		skiff.ErrTooLarge: false, skiff.ErrPeerRefused: false, skiff.ErrFailed: false, leveldb.ErrClosed: false,
	} {
		if got := isRetryable(&skiff.Error{Op: "write", Kind: kind}); got != want {
			t.Errorf("%v: %v", kind, got)
		}
	}
}
