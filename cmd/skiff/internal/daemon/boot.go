package daemon

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
)

// How long, and how often, a service retries while the machine is booting.
const (
	bootTimeout       = 5 * time.Minute
	bootRetryInterval = 2 * time.Second
)

// RetryDuringBoot calls serve, and retries if it fails because the machine is still booting: the
// address is not assigned, a name does not resolve, or the clock is not set yet (on a machine
// without a battery-backed clock). Exiting would not do, because a supervisor gives up after a few
// restarts. After bootTimeout the error is returned. Other errors are returned immediately.
//
// The TLS settings o and the node's address addr serve only to detect a wrong clock. o may be nil.
func RetryDuringBoot(ctx context.Context, e *cli.Env, o *skiff.TLS, addr string, serve func() error) error {
	begun := time.Now() // monotonic, so unaffected when the wall clock is set
	lastReported := ""
	for {
		err := serve()
		problem := bootProblem(err, o, addr)
		if problem == "" || time.Since(begun) >= bootTimeout {
			return err
		}

		if problem != lastReported {
			fmt.Fprintf(e.Stderr, "warning: %s: %s; trying again for %v\n",
				problem, strings.Join(cli.Messages(err), "; "), bootTimeout)
			lastReported = problem
		}
		if !syncutil.Sleep(ctx, bootRetryInterval) {
			return nil // stopped by a signal
		}
	}
}

// bootProblem describes the boot-time condition that explains err. It returns "" if err has another
// cause.
func bootProblem(err error, o *skiff.TLS, addr string) string {
	_, unresolved := errors.AsType[*net.DNSError](err)
	var invalid *skiff.OptionError
	switch {
	case errors.Is(err, syscall.EADDRNOTAVAIL), unresolved:
		return "this machine does not have the address yet"
	case o != nil && errors.As(err, &invalid) && strings.HasPrefix(invalid.Field, "TLS.") &&
		certificateNotYetValid(o, addr):
		return "the clock of this machine may be wrong"
	}
	return ""
}

// certificateNotYetValid reports whether the node's certificate for addr is not valid yet according
// to the local clock.
func certificateNotYetValid(o *skiff.TLS, addr string) bool {
	layer, err := secure.New(secure.Config(*o))
	if err == nil {
		if a, parseErr := address.Parse(addr); parseErr == nil {
			err = layer.Identify(a.String()) // verifies the certificate as other members would
		}
	}

	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	// x509.Expired covers both ends of the validity period.
	return ok && invalid.Reason == x509.Expired && time.Now().Before(invalid.Cert.NotBefore)
}
