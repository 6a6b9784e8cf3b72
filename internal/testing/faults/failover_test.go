package faults_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// All workloads tolerate all faults without lease reads, which would keep followers from replacing a
// crashed leader at once.
func TestAllFaultsWithoutLeaseReads(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		seed := faults.Seed()
		faults.Run(t, newBubbleCluster(t, seed), faults.RunOptions{
			Seed:     seed,
			Duration: faults.Duration(2 * time.Second),
			Faults:   chosen(),
			Rest:     rest,
			MaxWait:  maxWait,
		})
	})
}

// All workloads tolerate followers that take a live leader for a dead process. The test sets no MaxWait,
// which would make each fault last for seconds.
func TestRejectedLeaders(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	rejections := slices.DeleteFunc(nemesis.NetworkFaults(), func(f nemesis.Fault) bool { return !strings.Contains(f.Name, "rejected") })
	for _, leases := range []bool{true, false} {
		t.Run(fmt.Sprint("lease reads ", leases), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				seed := faults.Seed()
				faults.Run(t, newBubbleCluster(t, seed), faults.RunOptions{
					Seed:     seed,
					Duration: faults.Duration(2 * time.Second),
					Faults:   rejections,
					Rest:     rest,
					Leases:   leases,
				})
			})
		})
	}
}
