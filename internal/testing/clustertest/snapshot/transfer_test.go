package snapshot_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// During a snapshot transfer, the leader serves requests, and the follower serves stale reads and
// replies to heartbeats. Both sides emit progress events. The leader keeps the entries that the
// follower needs afterwards, even across log truncations, so that one transfer is enough.
func TestServiceDuringSnapshotTransfer(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, mode := range clustertest.StoreModes {
		t.Run(mode.Name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				const size = 3 << 20
				l := clustertest.NewLaggard(t, size, func(o *skiff.Options) {
					mode.Change(o)
					o.TransferChunkSize = 64 << 10
					o.TransferRate = 4 << 20 // slow enough for the steps below
					o.TrailingBytes = 100 << 10
				})
				sending := l.Node(l.Leader).Subscribe(100)
				receiving := l.Node(l.Away).Subscribe(100)
				term := l.Node(l.Leader).Term()
				l.Net.Heal()

				progress := clustertest.NextOf[skiff.TransferProgress](t, receiving)
				if !progress.Receiving {
					t.Errorf("progress at the receiver: got %+v, want Receiving", progress)
				}
				if progress.Peer != l.Addrs[l.Leader] || progress.Node != l.Addrs[l.Away] {
					t.Errorf("progress at the receiver: got peer %s and node %s, want %s and %s",
						progress.Peer, progress.Node, l.Addrs[l.Leader], l.Addrs[l.Away])
				}
				if progress.Bytes < 1<<20 {
					t.Errorf("progress at the receiver: got %d bytes, want at least 1 MiB", progress.Bytes)
				}
				if progress.Index == 0 {
					t.Error("progress at the receiver: got index 0, want the snapshot's index")
				}

				stale := l.Node(l.Away).DB().WithConsistency(skiff.StaleReads)
				var value string
				for i := range 50 {
					value = l.Put(l.Leader, "meanwhile")
					if i%10 == 0 {
						l.Snapshot(l.Leader, l.Other)
					}
					if _, err := stale.Get([]byte("before"), nil); err != nil {
						t.Errorf("stale read: %v", err)
					}
					_, err := stale.Get([]byte("meanwhile"), nil)
					if err == nil && i > 0 {
						break // on a busy machine the transfer may be done; checked below
					}
					if err != leveldb.ErrNotFound {
						t.Errorf("stale read of what is not installed yet: got %v, want leveldb.ErrNotFound", err)
					}
				}

				installed := clustertest.NextOf[skiff.SnapshotReceived](t, receiving)
				if installed.Peer != l.Addrs[l.Leader] || installed.Index != progress.Index {
					t.Errorf("got event %+v, want the leader and the transfer's index", installed)
				}

				sent := clustertest.NextOf[skiff.TransferProgress](t, sending)
				if sent.Receiving || sent.Peer != l.Addrs[l.Away] {
					t.Errorf("progress at the sender: got %+v, want it to be sending to %s", sent, l.Addrs[l.Away])
				}
				if sent.Index != progress.Index || sent.Term != term {
					t.Errorf("progress at the sender: got index %d and term %d, want %d and %d",
						sent.Index, sent.Term, progress.Index, term)
				}
				if age := time.Since(sent.Time); age > time.Minute {
					t.Errorf("progress at the sender: the event is %v old, want at most a minute", age)
				}

				if now := l.Node(l.Leader).Term(); now != term {
					t.Errorf("the term was %d and is %d: a follower missed the leader's heartbeats", term, now)
				}
				l.WantEverywhere("meanwhile", value)
				l.WantSameState()

				receiving.Close()
				for e := range receiving.C {
					if e.Kind() == skiff.KindSnapshotReceived {
						t.Error("the snapshot was installed twice")
					}
				}
				if receiving.Missed()+sending.Missed() > 0 {
					t.Error("events were missed")
				}
			})
		})
	}
}

// The log is truncated when it has grown by SnapshotBytes, long before it has SnapshotThreshold
// entries.
func TestLogTruncationByBytes(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, func(o *skiff.Options) {
		o.SnapshotInterval = time.Hour
		o.SnapshotBytes = 1 << 20
	})
	taken := c.Node(0).Subscribe(10, skiff.KindSnapshotTaken)
	c.Fill(0, 3<<20)
	e := clustertest.NextOf[skiff.SnapshotTaken](t, taken)
	if e.Node != c.Addrs[0] {
		t.Errorf("the event is of node %s, want %s", e.Node, c.Addrs[0])
	}
	if e.Index == 0 || e.Term == 0 {
		t.Errorf("the event has index %d and term %d, want both above 0", e.Index, e.Term)
	}
	if e.Duration <= 0 {
		t.Errorf("the event has the duration %v, want more than 0", e.Duration)
	}
}

// A subscriber gets the events of the requested kinds in order. If it does not receive them, events
// beyond its buffer are dropped, and the node does not block.
func TestSubscribe(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, clustertest.ManualSnapshots)
	n := c.Node(0)
	all, other, slow := n.Subscribe(100), n.Subscribe(10, skiff.KindSnapshotReceived), n.Subscribe(1, skiff.KindSnapshotTaken)

	var indices []uint64
	for i := range 3 {
		c.Put(0, fmt.Sprint(i))
		c.Snapshot(0)
		indices = append(indices, clustertest.NextOf[skiff.SnapshotTaken](t, all).Index)
	}
	if !slices.IsSorted(indices) || indices[0] == indices[2] {
		t.Errorf("snapshots at %v, want increasing indexes", indices)
	}

	if e := clustertest.NextOf[skiff.SnapshotTaken](t, slow); e.Index != indices[0] || slow.Missed() != 2 {
		t.Errorf("a slow subscriber got %+v, and missed %d, want the first event and 2 missed", e, slow.Missed())
	}

	slow.Close()
	slow.Close()
	c.Put(0, "k")
	c.Snapshot(0)
	if e, ok := <-slow.C; ok || slow.Missed() != 2 {
		t.Errorf("after Close: got %+v and %d missed, want no event and 2 missed", e, slow.Missed())
	}

	c.Stop(0)
	var last skiff.Event
	for last = range all.C { // the channel is closed because the node has stopped
	}
	if last.Kind() != skiff.KindStopped || all.Missed() > 0 {
		t.Errorf("the last event was %+v, and %d were missed, want Stopped and 0 missed", last, all.Missed())
	}
	if e, ok := <-other.C; ok {
		t.Errorf("got %+v, which is not a subscribed kind", e)
	}

	late := n.Subscribe(0)
	if _, ok := <-late.C; ok {
		t.Error("a stopped node has events")
	}
	late.Close()
}
