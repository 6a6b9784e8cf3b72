package storage

import (
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestMain(m *testing.M) {
	testmode.Quick()
	code := m.Run()
	if code == 0 {
		if err := leaks(); err != nil {
			fmt.Fprintln(os.Stderr, "after the tests:", err)
			code = 1
		}
	}
	os.Exit(code)
}

// leaks reports goroutines that do not exit by themselves. It ignores goleveldb's mpoolDrain, which
// outlives Close by a second. A leaked store is still detected by its other goroutines.
func leaks() error {
	deadline := time.Now().Add(time.Minute)
	for {
		err := goleak.Find(goleak.IgnoreTopFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain"))
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}
