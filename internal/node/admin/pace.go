package admin

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// This file measures the voters' disks and links. slow.go decides on the results.

const (
	// paceInterval is the time between two samples. It is well below TCP's retransmission timeout of
	// 200 ms, so that a lost packet delays many samples, as it delays many commits.
	paceInterval = 10 * time.Millisecond
	// paceSamples makes a full measurement last 3 s. A shorter slowdown causes no handover, and two
	// measurements still fit into ten seconds.
	paceSamples = 300
	// The leader's median is compared with the 90th percentile of the other voters, so jitter or loss
	// that all members share favors nobody.
	leaderQuantile, followerQuantile = 0.5, 0.9
)

// PaceRequest asks a voter to measure its disk, and its links to some members.
type PaceRequest struct {
	To      []string
	Samples int
}

// Pace is how long a voter takes for the parts of a commit.
type Pace struct {
	Disk  time.Duration            // a write to the log
	Links map[string]time.Duration // a round trip, by address
	// Veto forbids a handover for speed. The voter is weakened, which any election would end. Or its
	// disk is full, and the entries of a measurement or a new term could stop it.
	Veto bool
}

// ServePace measures this node for the leader. It ignores addresses that are not members, so that a
// caller cannot make the node dial arbitrary hosts.
func (l *Leader) ServePace(ctx context.Context, r PaceRequest) Pace {
	members := slices.DeleteFunc(consensus.Addresses(l.Servers()), func(a string) bool {
		return !slices.Contains(r.To, a)
	})
	p := l.measure(ctx, members, min(max(r.Samples, 1), paceSamples)).pace(followerQuantile)
	p.Disk = max(p.Disk, sched.Delay()) // a busy process can be lucky in a single sample
	p.Veto = l.config.Vetoes()
	return p
}

// askPace has another voter take n samples.
func (l *Leader) askPace(ctx context.Context, voter string, to []string, n int) (p Pace, err error) {
	ctx, cancel := sched.WithTimeout(ctx, l.measureTimeout(n)+l.config.RPCTimeout)
	defer cancel()

	payload, err := msgpack.Marshal(PaceRequest{To: to, Samples: n})
	if err != nil {
		return p, err
	}
	reply, err := l.config.Peers.Call(ctx, voter, protocol.MethodPace, payload)
	if err != nil {
		return p, err
	}

	err = msgpackutil.Unmarshal(reply, &p)
	return p, err
}

// measurement holds the samples of one node.
type measurement struct {
	disk  latency.Samples
	links map[string]latency.Samples // by address
}

// pace reduces the samples to their q-quantiles.
func (m measurement) pace(q float64) Pace {
	p := Pace{Disk: m.disk.Quantile(q), Links: map[string]time.Duration{}}
	for to, samples := range m.links {
		p.Links[to] = samples.Quantile(q)
	}
	return p
}

func (l *Leader) measureTimeout(n int) time.Duration {
	return time.Duration(n)*paceInterval + l.config.RPCTimeout
}

// measure takes n samples of this node's disk, and of its links to the other given members.
func (l *Leader) measure(ctx context.Context, members []string, n int) measurement {
	ctx, cancel := context.WithTimeout(ctx, l.measureTimeout(n))
	defer cancel()

	m := measurement{links: map[string]latency.Samples{}}
	var mu sync.Mutex
	var running sync.WaitGroup
	for _, to := range members {
		if to == l.config.Address {
			continue
		}
		running.Go(func() {
			samples := l.measureLink(ctx, to, n)
			mu.Lock()
			defer mu.Unlock()
			m.links[to] = samples
		})
	}

	m.disk = latency.Sample(ctx, n, paceInterval, l.config.Raft.DiskLatency)
	running.Wait()
	return m
}

// drainedLinks returns one round trip to each other member, taken while no entries are on their way.
// That delays writes by about one commit, plus wait, which precedes the measurement. The result is nil
// if the entries do not drain in time.
func (l *Leader) drainedLinks(
	ctx context.Context, members []string, wait time.Duration,
) (links map[string]time.Duration) {
	var measuring sync.WaitGroup
	l.config.Raft.WhileDrained(ctx, func() {
		syncutil.Sleep(ctx, wait)
		measuring.Go(func() { links = l.measure(ctx, members, 1).pace(0).Links })
		syncutil.Sleep(ctx, paceInterval) // the requests need only a head start
	})
	measuring.Wait()
	return links
}

// measureLink takes n samples of the round trip to a member, without the time to connect.
func (l *Leader) measureLink(ctx context.Context, to string, n int) latency.Samples {
	conn, err := l.config.Peers.Conn(ctx, to)
	if err != nil {
		return latency.Samples{latency.Never}
	}

	return latency.Sample(ctx, n, paceInterval, func() time.Duration {
		begun := time.Now()
		if _, _, err := l.config.Peers.CallOn(ctx, conn, to, protocol.MethodPing, nil); err != nil {
			return latency.Never
		}
		return time.Since(begun)
	})
}
