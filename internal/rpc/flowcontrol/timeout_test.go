package flowcontrol

import (
	"errors"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// The timeout is for each read and write, not for all of them together.
func TestTimeoutOfEachCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		c := WithTimeout(near, time.Minute)
		defer c.Close()

		go func() {
			for range 5 {
				time.Sleep(40 * time.Second)
				_, _ = far.Write([]byte("x"))
			}
		}()
		b := make([]byte, 1)
		for i := range 5 {
			if _, err := c.Read(b); err != nil {
				t.Fatalf("read %d: %v", i, err)
			}
		}

		for name, call := range map[string]func([]byte) (int, error){"read": c.Read, "write": c.Write} {
			begun := time.Now()
			if _, err := call(b); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(begun) != time.Minute {
				t.Errorf("a %s that makes no progress: %v after %v, want a timeout after 1m",
					name, err, time.Since(begun))
			}
		}
	})
}
