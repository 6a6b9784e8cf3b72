package main

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// A door without a network does not refuse connections, as a stopped one does. Its packets vanish.
func TestDoorThatDoesNotRespond(t *testing.T) {
	t.Parallel()
	for name, offline := range map[string]int{"voter": 2, "nonvoter": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 3, skifftest.WithOptions(func(i int, o *skiff.Options) { o.Nonvoter = i == 3 }))
				c.Add()
				var doors []door
				for _, i := range c.Members() {
					doors = append(doors, door{Node: c.Node(i)})
				}

				online := slices.Delete(c.Members(), offline, offline+1)
				c.Partition(online)
				time.Sleep(10 * time.Second) // until the connections have timed out

				open, err := block(t.Context(), doors, "stolen")
				require.NoError(t, err)
				if want := []string{doors[offline].Address()}; !slices.Equal(open, want) {
					t.Errorf("the doors %v need a guard, want %v", open, want)
				}
				for _, i := range online {
					if opens, err := doors[i].opens("stolen"); opens || err != nil {
						t.Errorf("door %d opens: %v, %v, want false and no error", i, opens, err)
					}
				}
			})
		})
	}
}

// A door that block does not name never opens, and block succeeds while one door is silent.
func TestDoorsUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		var doors []door
		for _, i := range c.Members() {
			doors = append(doors, door{Node: c.Node(i)})
		}

		badges, guards := 0, 0
		guard := func(ctx context.Context) {
			badges++
			badge := fmt.Sprint(badges)
			open, err := block(ctx, doors, badge)
			if err != nil {
				return
			}

			guards += len(open)
			for i, d := range doors {
				if opens, _ := d.opens(badge); opens && !slices.Contains(open, d.Address()) {
					t.Errorf("door %d opens for a blocked badge, but only %v have a guard", i, open)
				}
			}
		}
		clustertest.During(t, func() { c.Outages(10 * time.Second) }, time.Minute, guard)

		if guards == 0 {
			t.Error("block has named no door, want those that were cut off")
		}
	})
}
