package consensus

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// A peer that breaks every connection gets a bounded number of attempts, for a bounded time.
func TestRetriesOfStaleConnectionsAreBounded(t *testing.T) {
	const timeout = 10 * time.Second
	for _, test := range []struct {
		name     string
		err      error
		breaks   bool          // whether raft closes the connection
		takes    time.Duration // per attempt
		attempts int
	}{
		{name: "success", breaks: true, attempts: 1},
		{name: "refusal on a working connection", err: errors.New("refused"), attempts: 1},
		{name: "unreachable peer", err: errs.ErrUnreachable, breaks: true, attempts: 1},
		{name: "each connection breaks", err: io.EOF, breaks: true, attempts: maxPool + 1},
		{name: "each connection breaks slowly", err: io.EOF, breaks: true, takes: timeout / 2, attempts: 2},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tr := &Transport{}
				tr.config.Timeout = timeout

				attempts := 0
				err := tr.retryIfStale(func() error {
					if attempts++; attempts > test.attempts {
						t.Fatalf("got more than %d attempts", test.attempts)
					}
					time.Sleep(test.takes)
					if test.breaks {
						tr.dialed.closes.Add(1)
					}
					return test.err
				})

				if attempts != test.attempts || !errors.Is(err, test.err) {
					t.Errorf("got %v after %d attempts, want %v after %d", err, attempts, test.err, test.attempts)
				}
			})
		})
	}
}
