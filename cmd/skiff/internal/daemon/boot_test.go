package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func TestRetryDuringBoot(t *testing.T) {
	t.Parallel()
	missing := &net.OpError{Op: "listen", Err: os.NewSyscallError("bind", syscall.EADDRNOTAVAIL)}
	for _, test := range []struct {
		name string
		errs []error
		last error
		took time.Duration
	}{
		{"it has all", nil, nil, 0},
		{"the address comes", []error{missing, missing}, nil, 2 * bootRetryInterval},
		{"the name comes", []error{fmt.Errorf("listen: %w", &net.DNSError{Err: "no such host"})}, nil, bootRetryInterval},
		{"another error", []error{missing}, syscall.EADDRINUSE, bootRetryInterval},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begun, n := time.Now(), 0
				err := RetryDuringBoot(context.Background(), &cli.Env{Stderr: &strings.Builder{}}, nil, "", func() error {
					if n++; n <= len(test.errs) {
						return test.errs[n-1]
					}
					return test.last
				})
				if !errors.Is(err, test.last) || time.Since(begun) != test.took {
					t.Errorf("got %v after %v, want %v after %v", err, time.Since(begun), test.last, test.took)
				}
			})
		})
	}
}
