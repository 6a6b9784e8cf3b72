package storage

import "sync"

// trailLength is how many log indexes a Trail covers.
const trailLength = 4096

// Trail is a ring buffer of the most recent points of a [History]. A [Point] is an applied entry's
// index and term, with a running hash of all entries up to it. The trail detects divergence by
// comparing its points with points from other replicas. Create it with [NewTrail]. It is safe for
// concurrent use.
type Trail struct {
	mu         sync.Mutex
	firstIndex uint64 // log index at which the trail starts
	latest     Point
	points     []Point // by index modulo trailLength
	pending    Point   // a point from Compare that is ahead of latest, or zero
}

// NewTrail returns an empty trail.
func NewTrail() *Trail { return &Trail{points: make([]Point, trailLength)} }

// Reset clears the trail and restarts it at a point, for example after the state store was
// replaced.
func (t *Trail) Reset(at Point) {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.points)
	t.firstIndex = at.Index
	t.pending = Point{}
	t.add(at)
}

// Add appends the points (index, term and running hash) of newly applied entries. It returns false
// if they contradict t.pending, another replica's point that Compare could not check yet.
func (t *Trail) Add(points []Point) (ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range points {
		t.add(p)
	}
	if t.pending.Index == 0 || t.pending.Index > t.latest.Index {
		return true
	}
	pending := t.pending
	t.pending = Point{}
	return t.has(pending)
}

// has reports whether the trail contains a point, which must not be ahead of latest. It also
// returns true if the point is too old to decide. Not every log entry reaches the state machine,
// but all replicas apply the same entries, so a missing index is a mismatch.
func (t *Trail) has(other Point) bool {
	if other.Index < t.firstIndex || t.latest.Index-other.Index >= trailLength {
		return true // too old to decide
	}
	p := t.points[other.Index%trailLength]
	return p.Index == other.Index && !p.Differs(other)
}

func (t *Trail) add(p Point) {
	t.latest = p
	t.points[p.Index%trailLength] = p
}

// Latest returns the last point.
func (t *Trail) Latest() Point {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.latest
}

// Compare reports whether another replica's point is consistent with this history; false means that
// the replicas have diverged. If the point is ahead of this replica, Compare returns true, and Add
// checks the point later, unless another point is already pending.
func (t *Trail) Compare(other Point) (ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if other.Index > t.latest.Index {
		if t.pending.Index == 0 {
			t.pending = other
		}
		return true
	}
	return t.has(other)
}
