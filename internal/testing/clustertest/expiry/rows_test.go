package expiry_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// The cluster deletes a row with a deadline once both its own clock and the writer's have reached it.
func TestRowOutlivesAWrongClock(t *testing.T) {
	testmode.OnlyFull(t)
	for _, test := range []struct {
		writerAhead, lifetime time.Duration
	}{
		{writerAhead: 0, lifetime: 20 * time.Second},
		{writerAhead: time.Minute, lifetime: 80 * time.Second},
		{writerAhead: -time.Minute, lifetime: 20 * time.Second},
	} {
		t.Run(fmt.Sprint("writer ahead by ", test.writerAhead), func(t *testing.T) {
			onEachHandle(t, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
				for _, i := range c.Members() {
					c.SetClock(i, -test.writerAhead)
				}
				time.Sleep(2 * time.Minute) // the leader reads the clocks once a minute

				rows := table.New[string, time.Time](db, "row/").WithExpiry(func(t time.Time) time.Time { return t })
				require.NoError(t, rows.Put(t.Context(), "a", time.Now().Add(20*time.Second)))
				deadline, _ := expiryOf(t, db, "row/a").Deadline()
				want := time.Now().Add(test.lifetime - test.writerAhead)
				if deadline.Sub(want).Abs() > 100*time.Millisecond {
					t.Errorf("got the deadline %v, want %v", deadline, want)
				}

				time.Sleep(test.lifetime - 100*time.Millisecond)
				if exists, err := db.Has([]byte("row/a"), nil); !exists {
					t.Fatalf("the row was deleted early (%v)", err)
				}
				time.Sleep(test.lifetime/10 + time.Second)
				clustertest.WantPairs(t, db, nil)
			})
		})
	}
}
