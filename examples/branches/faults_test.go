package main

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// A branch keeps selling while its reports fail, and the centre counts each sale once.
func TestTotalsUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		branch, centre := skifftest.New(t, 1).DB(0), skifftest.New(t, 3)

		sales, failed := 0, 0
		till := func(ctx context.Context) {
			if err := sell(ctx, branch, 1); err != nil {
				t.Errorf("the branch cannot sell: %v", err)
			}
			sales++
		}
		reporter := func(ctx context.Context) {
			if report(ctx, branch, centre.Client(), "lyon") != nil {
				failed++
			}
		}
		clustertest.During(t, func() { centre.Outages(3 * time.Second) }, 3*time.Second, till, reporter)

		require.NoError(t, report(t.Context(), branch, centre.Client(), "lyon"))
		var out strings.Builder
		require.NoError(t, printTotals(t.Context(), &out, centre.Client()))
		if want := fmt.Sprintf("together: %d\n", 2*sales); !strings.HasSuffix(out.String(), want) || failed == 0 {
			t.Errorf("got %q after %d failed reports, want %q after some", &out, failed, want)
		}
	})
}
