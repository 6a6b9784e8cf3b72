package consensus_test

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const (
	lackedEntries   = 100
	lackedEntrySize = 250 << 10 // four fit into one AppendEntries
)

// readRecorder returns a copy of each entry, like a log on disk, and keeps track of the copies.
type readRecorder struct {
	raft.LogStore

	mu     sync.Mutex
	copies []weak.Pointer[byte] // of the entries that the follower lacks
}

func (r *readRecorder) GetLog(index uint64, entry *raft.Log) error {
	if err := r.LogStore.GetLog(index, entry); err != nil || len(entry.Data) < lackedEntrySize {
		return err
	}
	entry.Data = append([]byte(nil), entry.Data...)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.copies = append(r.copies, weak.Make(&entry.Data[0]))
	return nil
}

// reads returns how many copies were made, and how many of them are still in memory.
func (r *readRecorder) reads() (total, inMemory int) {
	runtime.GC()

	r.mu.Lock()
	defer r.mu.Unlock()
	for _, data := range r.copies {
		if data.Value() != nil {
			inMemory++
		}
	}
	return len(r.copies), inMemory
}

// interruptCatchUp lets node 2 miss many entries, and partitions it again when it has received a
// few of them. The leader then sends the rest without a pipeline.
func interruptCatchUp(t *testing.T) (*clustertest.Inspected, *readRecorder) {
	log := new(readRecorder)
	authority := clustertest.NewAuthority(t)
	recordReads := clustertest.Stores(func(i int, s *raftlog.Stores) {
		if i == 0 {
			log.LogStore, s.Log = s.Log, log
		}
	})
	c := clustertest.StartWithFixedLeader(t, func(i int, s *clustertest.Start) {
		s.TLS = authority.MemberTLS(fmt.Sprintf("/ip4/10.0.0.%d/tcp/9490", i+1))
		recordReads(i, s)
	})

	c.Net.Partition(c.Addrs, c.Addrs[:2])
	time.Sleep(5 * time.Second) // the pipeline times out
	for range lackedEntries {
		require.NoError(t, c.Nodes[0].DB().Put([]byte("k"), payload.Incompressible(lackedEntrySize), nil))
	}

	receiveSome(c)
	return c, log
}

// receiveSome heals the partition until node 2 has applied five more entries.
func receiveSome(c *clustertest.Inspected) {
	want := c.Nodes[2].Machine.Applied() + 5
	c.Net.Heal()
	c.Net.SetLink(c.Addrs[0], c.Addrs[2], memnet.Link{Delay: time.Millisecond, Bandwidth: 4 << 20})
	clustertest.Until(c.T, "the follower catches up", func() bool { return c.Nodes[2].Machine.Applied() >= want })

	c.Net.Partition(c.Addrs, c.Addrs[:2])
	time.Sleep(30 * time.Second)
}

// raft reads 64 entries for each request, although only four of them fit.
func TestInterruptedCatchUpReadsTheLogOnce(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c, log := interruptCatchUp(t)
		before, _ := log.reads()
		lacked := int(c.Nodes[0].Machine.Applied() - c.Nodes[2].Machine.Applied())

		c.Net.Heal()
		require.NoError(t, c.Nodes[2].ReadConsensus(c.Ctx))

		// A rejected request costs 64 more reads.
		if after, _ := log.reads(); after-before > 2*lacked {
			t.Errorf("the leader read %d entries to send %d, want at most %d", after-before, lacked, 2*lacked)
		}
	})
}

func TestUnreachableMemberPinsOneRequest(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c, log := interruptCatchUp(t)
		for range 2 { // the first outage interrupts a pipeline, and the second a request in parts
			if _, inMemory := log.reads(); inMemory > 4 {
				t.Errorf("the leader keeps %d entries in memory, want at most the four of one request", inMemory)
			}
			receiveSome(c)
		}
	})
}
