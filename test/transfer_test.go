package test

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/cluster"
)

// The receiver of a snapshot transfer is killed half-way, and so is the sender. Afterwards the
// receiver has all data, and no files of the failed transfers are left.
func TestKillDuringSnapshotTransfer(t *testing.T) {
	t.Parallel()
	c := cluster.NewLossy(t, cluster.Options{
		Flags: append([]string{"--transfer-rate", strconv.Itoa(4 << 20), "--trailing-bytes", "100000"}, small...),
	})
	writeMegabytes(t, c.Client(), 4)
	l := newLedger()
	stop := l.write("meanwhile", c.Client(), c.Client())
	defer stop()
	l.await(t, 100) // more than the log keeps
	sender := c.Leader()
	receiver := (sender + 1) % 3
	half := func(e cluster.Event) bool { return e.Event == skiff.KindTransferProgress && e.Receiving }
	installed := func(e cluster.Event) bool { return e.Event == skiff.KindSnapshotReceived }
	restartUntil := func(i int, happens func(cluster.Event) bool) {
		t.Helper()
		happened := c.Await(receiver, happens)
		c.Restart(i)
		c.Wait(happened, "a state is on its way to node %d", receiver)
	}

	c.Kill(receiver)
	c.Wipe(receiver)
	restartUntil(receiver, half)
	c.Kill(receiver)
	restartUntil(receiver, half)
	c.Kill(sender)
	restartUntil(sender, half)
	c.Kill(receiver)
	restartUntil(receiver, installed)

	for _, i := range c.Members() {
		c.Settle(i)
	}
	stop()
	for _, i := range c.Members() {
		if missing := l.missing(t, c.DB(i)); len(missing) > 0 {
			t.Errorf("node %d lacks %d of %d", i, len(missing), l.len())
		}
	}
	wantSameState(t, c.Cluster)
	c.CheckResources()
}

// writeMegabytes writes the given amount of incompressible data.
func writeMegabytes(t *testing.T, db *skiff.DB, megabytes int) {
	t.Helper()
	for i := range megabytes {
		var b leveldb.Batch
		for j := range 16 {
			value := make([]byte, 64<<10)
			for k := range value {
				value[k] = byte(rand.Uint32())
			}
			b.Put([]byte(strconv.Itoa(i*16+j)), value)
		}
		require.NoError(t, db.Write(&b, nil))
	}
}

// wantSameState compares the content of all nodes. No writes may be running.
func wantSameState(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	ctx := testmode.Context(t)
	sums := map[int]skiff.Checksum{}
	for latest := uint64(0); len(sums) < len(c.Members()); {
		for _, i := range c.Members() {
			sum, err := c.DB(i).Checksum(ctx)
			if err != nil {
				t.Fatalf("checksum of node %d: %v", i, err)
			}
			if sum.Index > latest { // a write that its client had abandoned was applied late
				latest = sum.Index
				clear(sums)
			}
			sums[i] = sum
		}
	}

	for i, sum := range sums {
		if sum.Sum != sums[0].Sum {
			t.Errorf("nodes 0 and %d differ at index %d", i, sum.Index)
		}
	}
}
