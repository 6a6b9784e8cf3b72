package faults

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestMain also checks for leaks after the tests, however long they ran: goroutines, open files and
// connections, temporary files, and a heap larger than maxHeap.
func TestMain(m *testing.M) {
	testmode.Quick()
	consensus.BusyRounds = 10
	if flag.Lookup("test.parallel").Value.String() == strconv.Itoa(runtime.GOMAXPROCS(0)) {
		// Tests mostly wait for timers.
		_ = flag.Set("test.parallel", strconv.Itoa(2*runtime.GOMAXPROCS(0)))
	}
	os.Exit(runTests(m))
}

const maxHeap = 48 << 20

func runTests(m *testing.M) int {
	temp, err := os.MkdirTemp("", "faults-")
	if err == nil {
		err = os.Setenv("TMPDIR", temp)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	before := openFiles()
	if code := m.Run(); code != 0 {
		return code // keep the files in temp for debugging
	}
	err = errors.Join(wantNoGoroutines(), wantNoOpenFiles(before), wantEmpty(temp), wantSmallHeap(), os.RemoveAll(temp))
	if err != nil {
		fmt.Fprintln(os.Stderr, "after the tests:", err)
		return 1
	}
	return 0
}

// wantNoGoroutines waits up to a minute for all goroutines to exit. goleveldb's buffer pool runs
// for a second after Close, which is longer than goleak waits.
func wantNoGoroutines() error {
	for deadline := time.Now().Add(time.Minute); ; {
		if err := goleak.Find(); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// openFiles returns the open files and connections of this process, where /proc exists.
func openFiles() map[string]bool {
	names, _ := filepath.Glob("/proc/self/fd/*")
	files := map[string]bool{}
	for _, name := range names {
		if file, err := os.Readlink(name); err == nil && !strings.HasPrefix(file, "anon_inode:") {
			files[file] = true
		}
	}
	return files
}

func wantNoOpenFiles(before map[string]bool) (err error) {
	for file := range openFiles() {
		if !before[file] {
			err = errors.Join(err, fmt.Errorf("%s is open", file))
		}
	}
	return err
}

func wantEmpty(dir string) error {
	left, err := os.ReadDir(dir)
	for _, file := range left {
		err = errors.Join(err, fmt.Errorf("%s is left", filepath.Join(dir, file.Name())))
	}
	return err
}

// wantSmallHeap waits up to a minute for the heap to shrink to maxHeap. Pending timers, such as
// request timeouts, keep stopped nodes reachable. Objects with finalizers or in pools also survive
// the first collection.
func wantSmallHeap() error {
	for end := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		if m.HeapAlloc <= maxHeap {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("the heap is %d MB", m.HeapAlloc>>20)
		}
	}
}
