package main

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// crashingOutput crashes the reader's node at the first line.
type crashingOutput struct {
	strings.Builder
	crash func()
}

func (o *crashingOutput) Write(line []byte) (int, error) {
	if o.Len() == 0 {
		o.crash()
	}
	return o.Builder.Write(line)
}

// A reader whose node crashes during the initial snapshot still sees each event once.
func TestFollowerSurvivesItsNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const seats = 5000 // several chunks
		padding := strings.Repeat(".", 1000)
		c := skifftest.New(t, 3)
		batch := new(leveldb.Batch)
		for seat := 1; seat <= seats; seat++ {
			batch.Put(key("sales", seat), fmt.Append(nil, "order ", seat, padding))
		}
		require.NoError(t, c.DB(0).Write(batch, nil))

		reader := c.Client()
		out := &crashingOutput{crash: func() {
			for i := range 3 {
				if c.Node(i).Stats().Watches > 0 {
					c.Kill(i)
					return // the watch moves to another node, which must survive
				}
			}
		}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, printSales(ctx, out, store{reader}, seats))

		seat := 0
		for line := range strings.Lines(strings.ReplaceAll(out.String(), padding, "")) {
			seat++
			if want := fmt.Sprintf("seat %d is sold to order %d\n", seat, seat); line != want {
				t.Fatalf("got %q, want %q", line, want)
			}
		}
	})
}

// Clerks repeat each sale that fails. The reader still sees each order once.
func TestSalesUnderOutages(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)

		var sold atomic.Int64
		clerk := func(name string, db *skiff.DB) func(context.Context) {
			customer := 0
			return func(ctx context.Context) {
				if sell(ctx, store{db}, math.MaxInt, fmt.Sprint(name, customer)) == nil {
					customer++
					sold.Add(1)
				}
			}
		}

		var last []byte
		seen := map[string]bool{}
		see := func(order []byte) error {
			if seen[string(order)] {
				t.Errorf("the reader sees the order %s twice", order)
			}
			seen[string(order)] = true
			return nil
		}
		reader := func(ctx context.Context) {
			last, _ = store{c.Client()}.follow(ctx, "sales", last, see) // the next call resumes
		}

		clustertest.During(t, func() { c.Outages(3 * time.Second) }, 3*time.Second,
			clerk("a", c.DB(0)), clerk("b", c.Client()), reader)

		s := store{c.DB(1)}
		last, err := s.replay(t.Context(), "sales", last, see)
		require.NoError(t, err)
		seats, err := s.version(t.Context(), "sales")
		require.NoError(t, err)

		if want := key("sales", seats); string(last) != string(want) {
			t.Errorf("the reader has stopped at %s, want %s", last, want)
		}
		if len(seen) != seats || seats < int(sold.Load()) || sold.Load() == 0 {
			t.Errorf("%d seats are sold, %d sales were confirmed, and the reader has seen %d", seats, sold.Load(), len(seen))
		}
	})
}
