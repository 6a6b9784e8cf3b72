package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// A site can read a price while its updates fail, and has the latest one afterwards.
func TestSiteUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		site := filepath.Join(t.TempDir(), "site")
		clustertest.MustPut(t, c.DB(0), "config/price", "0")
		require.NoError(t, update(t.Context(), c.Client(), site))

		price, failed := 0, 0
		raisePrice := func(ctx context.Context) {
			price++
			_ = c.DB(0).WithContext(ctx).Put([]byte("config/price"), fmt.Append(nil, price), nil) // any price will do
		}
		updateSite := func(ctx context.Context) {
			if update(ctx, c.Client(), site) != nil {
				failed++
			}
			if err := printPrice(io.Discard, site); err != nil {
				t.Errorf("the site has no price: %v", err)
			}
			time.Sleep(time.Second) // each update opens real files
		}
		clustertest.During(t, func() { c.Outages(3 * time.Second) }, 3*time.Second, raisePrice, updateSite)

		clustertest.MustPut(t, c.DB(0), "config/price", "9.50")
		require.NoError(t, update(t.Context(), c.Client(), site))
		var out strings.Builder
		require.NoError(t, printPrice(&out, site))
		if want := "site sells for 9.50\n"; out.String() != want || failed == 0 {
			t.Errorf("got %q after %d failed updates, want %q after some", &out, failed, want)
		}
	})
}
