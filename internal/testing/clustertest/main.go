package clustertest

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Main is a TestMain that also fails if the package's tests leak a goroutine.
func Main(m *testing.M) {
	testmode.Quick()
	if flag.Lookup("test.parallel").Value.String() == strconv.Itoa(runtime.GOMAXPROCS(0)) {
		// Most tests mainly wait for timers, so more of them can run in parallel.
		_ = flag.Set("test.parallel", strconv.Itoa(2*runtime.GOMAXPROCS(0)))
	}
	code := m.Run()
	if code == 0 {
		if err := leaks(); err != nil {
			fmt.Fprintln(os.Stderr, "after the tests:", err)
			code = 1
		}
	}
	os.Exit(code)
}

// leaks returns an error if goroutines are still running after a minute. It ignores goleveldb's
// mpoolDrain, which runs for a second after Close. A leaked store is still detected, by its other
// goroutines.
func leaks() error {
	deadline := time.Now().Add(time.Minute)
	for {
		err := goleak.Find(goleak.IgnoreTopFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain"))
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}
