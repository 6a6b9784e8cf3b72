package life_test

import (
	"fmt"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestAllocations limits the allocations of hot paths. Unlike durations, allocations do not depend
// on the machine. If a limit is exceeded, either a hot path has regressed or the limit must be
// raised.
//
// The limits for writes and linearizable reads cover all three nodes at low concurrency; at higher
// concurrency, operations share rounds of messages. The synctest bubble keeps heartbeats out of the
// measurement, even on a busy machine. A get on the leader includes the reply of one follower, or
// of two if both are slow (as with -race).
func TestAllocations(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, testAllocations)
}

func testAllocations(t *testing.T) {
	c := clustertest.New(t, 3, func(o *skiff.Options) {
		o.InMemory = true
		o.StateOptions = &opt.Options{WriteBuffer: 32 << 20} // keeps all data out of tables
	})
	leader, follower := c.Node(c.WaitLeader()).DB(), c.Node(c.Follower()).DB()
	key, value := []byte("0123456789abcdef"), make([]byte, 256)
	batch := new(leveldb.Batch)
	for i := range 100 {
		batch.Put(fmt.Appendf(nil, "key-%012d", i), value)
	}
	get := func(db *skiff.DB) func() error {
		return func() error { _, err := db.Get(key, nil); return err }
	}
	require.NoError(t, leader.Write(batch, nil))

	for _, test := range []struct {
		what  string
		do    func() error
		limit float64
	}{
		{"put", func() error { return leader.Put(key, value, nil) }, 290},
		{"put at a follower", func() error { return follower.Put(key, value, nil) }, 330},
		{"batch of 100", func() error { return leader.Write(batch, nil) }, 345},
		{"get", get(leader), 140},
		{"get at a follower", get(follower), 150},
		{"stale get", get(follower.WithConsistency(skiff.StaleReads)), 7},
	} {
		got := testing.AllocsPerRun(200, func() {
			if err := test.do(); err != nil {
				t.Fatalf("%s: %v", test.what, err)
			}
		})
		t.Logf("%s: %v", test.what, got)
		if got > test.limit {
			t.Errorf("%s: %v allocations, want %v at most", test.what, got, test.limit)
		}
	}
}
