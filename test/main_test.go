package test

import (
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/sandbox"
)

// TestMain also checks that no goroutine is left.
func TestMain(m *testing.M) {
	os.Exit(sandbox.Run(func() int {
		code := m.Run()
		if err := process.RemoveBinary(); err != nil {
			fmt.Fprintln(os.Stderr, "after the tests:", err)
			code = 1
		}
		if code == 0 {
			// goleveldb's buffer pool outlives Close by a second.
			pool := goleak.IgnoreTopFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain")
			if err := goleak.Find(pool); err != nil {
				fmt.Fprintln(os.Stderr, "after the tests:", err)
				code = 1
			}
		}
		return code
	}))
}
