package leveldb

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// In each degraded mode, the active machine behaves as its row in docs/internals/failures.md says.
func TestDegradedModes(t *testing.T) {
	testmode.OnlyFull(t)
	page, err := os.ReadFile("../docs/internals/failures.md")
	require.NoError(t, err)

	for mode, begin := range map[string]func(*trio, activeProcess){
		"read-only": func(c *trio, _ activeProcess) {
			for _, d := range c.disks {
				d.ReportFree(900 << 10)
			}
		},
		"its replica is damaged": func(c *trio, p activeProcess) {
			c.disks[p.machine].FailTables(coldValue, syscall.EIO)
		},
		"its disk hangs": func(c *trio, p activeProcess) { c.disks[p.machine].Freeze() },
		"no quorum":      func(c *trio, p activeProcess) { c.kill(p.passive(1)); c.kill(p.passive(2)) },
	} {
		t.Run(mode, func(t *testing.T) {
			onTrio(t, (*trio).simulateDisk, func(t *testing.T, c *trio, p activeProcess) {
				defer c.disks[p.machine].Thaw()
				storeCold(t, p.DB, p.node)

				begin(c, p)
				time.Sleep(time.Second)
				_ = p.Delete([]byte("none"), nil) // these calls make the node notice
				_, _ = p.Get([]byte(coldKey), nil)
				time.Sleep(30 * time.Second)

				_, err := p.Get([]byte(coldKey), nil)
				read, write := outcome(err), outcome(p.Put([]byte("k"), nil, nil))
				failover := map[bool]string{true: "yes", false: "no"}[len(c.opened) > 0]
				if row := fmt.Sprintf("| %s | %s | %s | %s |",
					mode, read, write, failover); !strings.Contains(string(page), row) {
					t.Errorf("got %q, which the manual lacks", row)
				}
			})
		})
	}
}

// outcome returns the result of a call as a table cell.
func outcome(err error) string {
	switch {
	case err == nil:
		return "works"
	case err == ErrClosed:
		return "`ErrClosed`"
	case errors.Is(err, skiff.ErrNoSpace):
		return "`ErrNoSpace`"
	}
	return err.Error()
}
