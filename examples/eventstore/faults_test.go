package main

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/testing/require"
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
