package main

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

// While the garden sensor is offline, the dashboard's watermark does not advance. Afterwards, the
// dashboard has all measurements.
func TestDashboardKnowsWhatIsMissing(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		var out strings.Builder
		require.NoError(t, run(t.Context(), &out, c.Node(0), t.TempDir(), time.Minute))
		// If all sensors have the same watermark, the dashboard may name any of them.
		const want = `3 measurements, complete up to 00:01:00
6 measurements, complete up to 00:02:00
8 measurements, complete up to 00:02:00 (garden)
10 measurements, complete up to 00:02:00 (garden)
15 measurements, complete up to 00:05:00
`
		lines := strings.SplitAfter(out.String(), "\n")
		for _, i := range []int{0, 1, 4} {
			if i < len(lines) {
				before, _, _ := strings.Cut(lines[i], " (")
				lines[i] = before + "\n"
			}
		}
		if strings.Join(lines, "") != want {
			t.Errorf("unexpected output:\n%s", &out)
		}
	})
}
