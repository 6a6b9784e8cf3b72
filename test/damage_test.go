package test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/cluster"
)

// Under load, table files are corrupted: first on a follower, then on the leader, then on two
// replicas. The scrub detects the corruption, and the nodes restart and repair themselves. A node
// that is killed during its repair repairs itself at its next start.
func TestDamagedReplicasRepairThemselves(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Options{Flags: []string{"--scrub-interval", "2s", "--transfer-rate", "8000000"}})
	writeMegabytes(t, c.Client(), 8)
	l := newLedger()
	stop := l.write("meanwhile", c.Client(), c.Client())
	defer stop()

	repair := func(during func(), nodes ...int) {
		t.Helper()
		var repaired []<-chan struct{}
		for _, i := range nodes {
			repaired = append(repaired, c.Await(i, func(e cluster.Event) bool { return e.Event == skiff.KindRepaired }))
			damageTables(t, c, i)
		}

		during()
		for n, i := range nodes {
			c.Wait(repaired[n], "node %d is repaired", i)
			c.Settle(i)
		}
		l.await(t, 20)
	}

	repair(func() {}, (c.Leader()+1)%3)
	repair(func() {}, c.Leader())
	repair(func() {}, 0, 1)

	var sending []<-chan struct{}
	for _, source := range []int{0, 1} {
		sending = append(sending, c.Await(source, func(e cluster.Event) bool { return e.Event == skiff.KindTransferProgress }))
	}
	repair(func() {
		select {
		case <-sending[0]:
		case <-sending[1]:
		case <-testmode.Context(t).Done():
			t.Fatal("node 2 fetches no state")
		}
		c.Kill(2)
		c.Restart(2)
	}, 2)

	stop()
	for _, i := range c.Members() {
		if missing := l.missing(t, c.DB(i)); len(missing) > 0 {
			t.Errorf("node %d lacks %d of %d", i, len(missing), l.len())
		}
	}
	wantSameState(t, c)
	c.CheckResources()
}

// damageTables overwrites some bytes in the middle of each table of a running node.
func damageTables(t *testing.T, c *cluster.Cluster, i int) {
	t.Helper()
	c.Settle(i)
	require.NoError(t, c.DB(i).CompactRange(util.Range{}))
	tables, _ := filepath.Glob(filepath.Join(c.Dir(i), "state", "*", "*.ldb"))
	for _, table := range tables {
		f, err := os.OpenFile(table, os.O_WRONLY, 0)
		if err != nil {
			continue // a compaction has removed it
		}
		info, _ := f.Stat()
		if _, err := f.WriteAt([]byte("damage"), info.Size()/2); err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
}
