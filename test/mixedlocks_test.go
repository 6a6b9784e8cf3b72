package test

import (
	"errors"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/cluster"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// Callers of the latest release and of this version contend for one lock, under leaders of both.
// Some give up while they wait. No two ever run at once.
func TestLockWithReleasedCallers(t *testing.T) {
	testmode.OnlyDeep(t)
	t.Parallel()

	old, inside := buildRelease(t, released.Supported), filepath.Join(t.TempDir(), "inside")
	current, err := process.Binary()
	require.NoError(t, err)
	c := cluster.New(t, cluster.Options{Command: old})
	c.SwapBinary(0, currentVersion)

	for _, leader := range []int{1, 0} {
		for ctx := testmode.Context(t); c.Leader() != leader && ctx.Err() == nil; {
			c.Transfer(leader)
		}

		var callers sync.WaitGroup
		for i := range 6 {
			callers.Go(func() {
				for round := range 12 {
					wait := []string{"1m", "1m", "150ms"}[(i+round)%3]
					out, err := exec.Command([]string{old, current}[i%2], "lock", "job", "--node", c.Address(i%3), "--wait", wait, "--",
						"sh", "-c", `mkdir "$0" && sleep 0.05 && rmdir "$0" || exit 77`, inside).CombinedOutput()
					if exit, failed := errors.AsType[*exec.ExitError](err); failed && (wait == "1m" || exit.ExitCode() == 77) {
						t.Errorf("%v: %s", err, out)
					}
				}
			})
		}
		callers.Wait()
	}
}
