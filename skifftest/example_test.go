package skifftest_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/skifftest"
)

// Tickets is your service. It returns each number only once.
type Tickets struct{ db *skiff.DB }

// Next returns the next number.
func (s Tickets) Next(ctx context.Context) (n int, err error) {
	err = s.db.Update(ctx, func(tx *skiff.Tx) error {
		last, err := tx.Get([]byte("last"))
		if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
			return err
		}
		n, _ = strconv.Atoi(string(last))
		n++
		return tx.Put([]byte("last"), []byte(strconv.Itoa(n)))
	})
	return n, err
}

// testTickets is the body of your test: the service continues after the loss of a leader, and
// returns no number twice.
func testTickets(t *testing.T) {
	c := skifftest.New(t, 3)
	seen := map[int]bool{}
	for i := range 30 {
		if i == 10 {
			c.Kill(c.WaitLeader())
		}
		service := Tickets{c.Client()}
		n, err := service.Next(t.Context())
		if errors.Is(err, skiff.ErrUnknownOutcome) {
			continue // at worst, a number is skipped
		}
		if err != nil {
			t.Fatal(err)
		}
		if seen[n] {
			t.Errorf("%d was given twice", n)
		}
		seen[n] = true
	}
}

// A service that stores its data in Skiff, and a test of it with the loss of a leader.
func Example() {
	var t *testing.T // passed to TestTickets by go test
	testTickets(t)
}

// testTicketsUnderFaults is the body of your test: a workload, the faults, and an invariant.
func testTicketsUnderFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		service := Tickets{c.Client()}

		running, stop := context.WithCancel(t.Context())
		var workload sync.WaitGroup
		defer workload.Wait()
		defer stop()
		workload.Go(func() {
			for calls, last := 1, 0; running.Err() == nil; calls++ {
				ctx, cancel := context.WithTimeout(running, 10*time.Second)
				if n, err := service.Next(ctx); err == nil {
					if n <= last || n > calls { // a call that fails may use up a number, but only one
						t.Errorf("call %d has returned %d, after %d", calls, n, last)
					}
					last = n
				}
				cancel()
				time.Sleep(100 * time.Millisecond)
			}
		})

		c.Shake(20 * time.Second)   // short faults of all kinds
		c.Outages(10 * time.Second) // partitions that outlast the timeout
	})
}

// A test that makes the calls of a service fail. It finds a retry that applies a write twice, for
// example.
func ExampleCluster_Outages() {
	var t *testing.T // passed to TestTicketsUnderFaults by go test
	testTicketsUnderFaults(t)
}
