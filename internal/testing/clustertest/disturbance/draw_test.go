package disturbance_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"
)

const (
	ms = time.Millisecond

	shortestRoundTrip, longestRoundTrip = 200 * time.Microsecond, 150 * ms

	// These keep a case to a few seconds of CPU time.
	maxRate, maxBytesPerSecond = 1000, 4e6
)

// location says where the callers are.
type location string

const (
	atLeader    location = "the leader"
	atFollower  location = "a follower"
	atMembers   location = "all members"
	atClient    location = "one client"
	atManyHosts location = "50 clients"
)

// scenario is a cluster, a load and a disturbance. It depends only on its seed, and on no measurement,
// so that all versions of Skiff get the same one.
type scenario struct {
	seed      uint64
	voters    int
	roundTrip time.Duration // between any two hosts, except for neighbors
	neighbors bool          // members 0 and 1 are in one rack
	bandwidth int           // of each link, in bytes per second
	syncTime  time.Duration

	callers   location
	valueSize int
	writeRate float64 // puts and updates per second

	disturbance disturbance
	lasts       time.Duration
}

func draw(seed uint64) scenario {
	r := rand.New(rand.NewPCG(seed, 0))
	// between is log-uniform, with a bias towards high values, at which limits matter.
	between := func(low, high float64) float64 { return low * math.Pow(high/low, math.Sqrt(r.Float64())) }
	duration := func(low, high time.Duration) time.Duration {
		return time.Duration(between(float64(low), float64(high))).Round(100 * time.Microsecond)
	}
	s := scenario{
		seed:        seed,
		voters:      pick(r, 3, 3, 5),
		roundTrip:   duration(shortestRoundTrip, longestRoundTrip),
		neighbors:   r.IntN(4) == 0,
		bandwidth:   int(between(1.25e6, 1.25e9)),
		syncTime:    duration(100*time.Microsecond, 100*ms),
		callers:     pick(r, atLeader, atFollower, atFollower, atMembers, atClient, atManyHosts),
		valueSize:   int(between(16, 64<<10)),
		disturbance: pick(r, disturbances...),
		lasts:       duration(300*ms, 8*time.Second),
	}
	s.writeRate = between(0.2, 1) * min(s.capacity()/2, maxRate, maxBytesPerSecond/float64(s.valueSize))
	return s
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// capacity returns a lower bound for the writes per second that the cluster can commit.
func (s scenario) capacity() float64 {
	const (
		overhead       = 300       // bytes per write: its key, its headers, and the gets
		socketBuffer   = 256 << 10 // of the simulated network, which includes the bytes in transit
		bytesPerSync   = 1 << 20   // the largest request to a follower
		entriesPerSync = 64        // raft's batch
	)
	bytesPerSecond := min(float64(s.bandwidth), socketBuffer/(s.roundTrip/2).Seconds(), bytesPerSync/(s.roundTrip+2*s.syncTime).Seconds())
	writes := bytesPerSecond / float64(s.valueSize+overhead)
	if s.callers == atManyHosts { // each write is an entry
		writes = min(writes, entriesPerSync/(2*s.syncTime).Seconds())
	}
	return writes
}

// timeout returns the deadline of a call that takes this many round trips under the least favorable
// leader, and waits for a sync.
func (s scenario) timeout(roundTrips time.Duration) time.Duration {
	transmission := time.Duration(s.valueSize) * time.Second / time.Duration(s.bandwidth)
	return max(500*ms, deadlineFactor*(roundTrips*s.roundTrip+2*s.syncTime+2*transmission))
}

// deadlineFactor is a call's deadline in normal latencies. Under overload, a writer aims at a third of
// the deadline. With a higher factor, even a wrong limit would meet that aim, and go unnoticed.
const deadlineFactor = 3

func (s scenario) String() string {
	return fmt.Sprintf("%d voters %v apart (neighbors: %t), %.0f Mbit/s, syncs of %v; "+
		"%.0f writes/s of %d bytes at %s, timeout %v; %s for %v",
		s.voters, s.roundTrip, s.neighbors, float64(s.bandwidth)/125e3, s.syncTime,
		s.writeRate, s.valueSize, s.callers, s.timeout(putRoundTrips).Round(ms), s.disturbance.name, s.lasts.Round(ms))
}
