package powercut

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/loopdisk"
	"github.com/skiffdb/skiff/test/process"
)

// bootTimeout bounds one run of the workload, which takes a few seconds.
const bootTimeout = 3 * time.Minute

// site is a set of machines with one power supply. It runs the workload on them, one boot at a
// time.
type site struct {
	t      *testing.T
	rack   *loopdisk.Rack
	random *rand.Rand
	log    *os.File // the workloads' standard error
	next   boot     // the next boot, with all that was acknowledged so far
}

func newSite(t *testing.T, system loopdisk.FileSystem, machines int) *site {
	seed := *seedFlag<<32 + uint64(crc32.ChecksumIEEE([]byte(t.Name()))) // another one for each subtest
	s := &site{t: t, rack: loopdisk.NewRack(t, system, machines, seed), random: rand.New(rand.NewPCG(seed, 1))}
	for _, dir := range s.rack.Dirs() {
		s.next.Dirs = append(s.next.Dirs, filepath.Join(dir, "skiff", "data")) // the parent is new, too
	}
	var err error
	s.next.Addresses, err = freeport.Addresses(machines)
	require.NoError(t, err)
	s.log, err = os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	t.Cleanup(func() {
		text, _ := os.ReadFile(s.log.Name())
		if t.Failed() {
			t.Logf("the end of the log:\n%s", text[max(0, len(text)-8<<10):])
		}
		s.log.Close()
	})
	return s
}

// endless is a number of writes that no boot completes.
const endless = math.MaxUint64

// run runs the workload until it exits or is killed, and returns its failure. It calls observe
// with the zero report at the start, and then with each report of the workload.
func (s *site) run(b boot, observe func(r report, kill func())) (failure error) {
	argument, err := json.Marshal(b)
	require.NoError(s.t, err)
	fmt.Fprintf(s.log, "boot %s\n", argument)
	reports := make(chan report)
	p, err := process.Start([]string{"/proc/self/exe", workloadCommand, string(argument)}, func(line []byte) {
		var r report
		if err := json.Unmarshal(line, &r); err != nil {
			r.Failure = fmt.Sprintf("unexpected output %q", line)
		}
		reports <- r
	}, s.log)
	require.NoError(s.t, err)
	kill := func() { _ = p.Signal(syscall.SIGKILL) }
	observe(report{}, kill)
	for timeout := time.After(bootTimeout); ; {
		select {
		case r := <-reports:
			failure = errors.Join(failure, s.record(r))
			observe(r, kill)
		case <-timeout:
			failure = errors.Join(failure, errors.New("the workload hangs"), p.Signal(syscall.SIGQUIT))
		case <-p.Done():
			if failure == nil && !wasKilled(p.Err()) {
				return p.Err()
			}
			return failure
		}
	}
}

func wasKilled(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	return ok && exit.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL
}

// record notes what a report acknowledges, or returns its failure.
func (s *site) record(r report) error {
	switch {
	case r.Failure != "":
		return errors.New(r.Failure)
	case r.Created != "":
		s.next.ClusterID, s.next.Recover, s.next.RestoreFrom = r.Created, false, ""
	case r.Count > 0:
		s.next.Acknowledged[r.Writer] = r.Count
	}
	return nil
}

// with returns the next boot, with this number of writes per writer.
func (s *site) with(writes uint64) boot {
	b := s.next
	b.Writes = writes
	return b
}

// runToEnd runs a boot until it has stopped gracefully.
func (s *site) runToEnd(b boot) error { return s.run(b, func(report, func()) {}) }

// verify checks that all acknowledged writes are on each node.
func (s *site) verify() error { return s.runToEnd(s.with(0)) }

// killUnderLoad kills the workload, and leaves its unsynced writes in the page cache.
func (s *site) killUnderLoad() {
	reportsLeft := 40 + s.random.IntN(200)
	require.NoError(s.t, s.run(s.with(endless), func(_ report, kill func()) {
		if reportsLeft--; reportsLeft == 0 {
			kill()
		}
	}))
}

// cutAtFlush cuts the power at a random flush, at most perDisk flushes for each disk after the
// first report for which from returns true.
func (s *site) cutAtFlush(perDisk int, from func(report) bool) {
	among := perDisk * len(s.next.Dirs)
	flush, planned := 1+s.random.IntN(among), false
	require.NoError(s.t, s.run(s.with(endless), func(r report, kill func()) {
		if !planned && from(r) {
			planned = true
			s.rack.CutAtFlush(flush, kill)
		}
	}))
	s.t.Logf("cut at flush %d of %d; acknowledged: %v; recovery or restore pending: %v",
		flush, among, s.next.Acknowledged, s.next.createsCluster())
	require.NoError(s.t, s.rack.PowerOn())
}

func fromStart(report) bool        { return true }
func fromFirstWrite(r report) bool { return r.Verified }

// cutAfterStop cuts the power right after a graceful stop.
func (s *site) cutAfterStop() {
	require.NoError(s.t, s.runToEnd(s.with(1+s.random.Uint64N(50))))
	s.t.Logf("cut after a stop; acknowledged: %v", s.next.Acknowledged)
	s.rack.Cut()
	require.NoError(s.t, s.rack.PowerOn())
}
