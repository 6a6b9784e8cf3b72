package snapshot

import (
	"errors"
	"io"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

func TestTransferThatDidNotFitIsNotRepeated(t *testing.T) {
	const size, free = 30 << 20, 20 << 20
	for name, test := range map[string]struct {
		failure    error
		size, free int64
		after      time.Duration
		refused    bool
	}{
		"nothing has changed": {syscall.ENOSPC, size, free, time.Minute, true},
		"a quota":             {syscall.EDQUOT, size + 1<<20, free + 4096, 0, true},
		"another failure":     {io.ErrUnexpectedEOF, size, free, 0, false},
		"more free space":     {syscall.ENOSPC, size, 2 * free, 0, false},
		"a smaller state":     {syscall.ENOSPC, size / 2, free, 0, false},
		"ten minutes later":   {syscall.ENOSPC, size, free, retryFullAfter, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var last noSpaceBackoff
			if err := last.record(test.failure, size, free); !errors.Is(err, test.failure) {
				t.Errorf("%s: record returned %v, want %v", name, err, test.failure)
			}
			time.Sleep(test.after)
			if err := last.check(test.size, test.free); errors.Is(err, errs.ErrNoSpace) != test.refused {
				t.Errorf("%s: check returned %v, want ErrNoSpace: %v", name, err, test.refused)
			}
		})
	}
}
