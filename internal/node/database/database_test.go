package database

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/internal/storage"
)

// A restore loses the writes since the backup, so a read error must advise a restart first.
func TestAdviceForAReadError(t *testing.T) {
	for cause, want := range map[error]bool{syscall.EIO: true, errors.New("checksum mismatch"): false} {
		err := StateError(&storage.DamageError{File: "000007.ldb", Err: cause})
		if got := strings.Contains(err.Error(), "can be transient"); got != want {
			t.Errorf("got %q; want it to mention a transient error: %t", err, want)
		}
	}
}
