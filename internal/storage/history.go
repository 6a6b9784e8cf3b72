package storage

import (
	"hash/crc32"
	"slices"
)

// Point is a log position together with a running hash of all applied entries up to it. Sum is 0 if
// the hash is unknown.
type Point struct {
	Position
	Sum uint64
}

// History identifies the sequence of Raft log entries that produced a state, so that two replicas
// can detect that they have applied different entries. Indexes and terms are not enough: a majority
// whose data directories were rolled back reuses the same terms.
type History struct {
	// Ends lists the last applied entry of each earlier term, oldest first.
	Ends []Point
	// Applied is the last applied entry.
	Applied Point
	// Time is the latest timestamp of an entry, in microseconds since 1970. Comparisons ignore it.
	Time int64
}

// maxEnds limits the length of History.Ends. The oldest terms are dropped first.
const maxEnds = 256

// Follow extends the history by the next applied entry, and reports whether that changed Ends.
// Ends grows when the entry starts a new term. stamp is the entry's encoded time and caller
// (command.Stamp), and data is its command; both go into the hash.
func (h *History) Follow(next Position, stamp, data []byte) (changed bool) {
	last := h.Applied
	h.Applied = Point{next, last.Sum}
	if last.Index == 0 {
		h.Applied.Sum = 1 // the seed of the hash; 0 would mean "unknown"
	}
	h.Applied.add(stamp, data)
	if last.Term == next.Term || last.Index == 0 {
		return false
	}
	h.Ends = append(slices.Clone(h.Ends), last)
	h.Ends = h.Ends[max(0, len(h.Ends)-maxEnds):]
	return true
}

// add mixes the point's position and its entry's stamp and data into the running hash. An unknown
// hash (0) stays unknown, and a known hash never becomes 0.
func (p *Point) add(stamp, data []byte) {
	if p.Sum == 0 {
		return
	}
	sums := uint64(crc32.Checksum(stamp, castagnoli))<<32 | uint64(crc32.Checksum(data, castagnoli))
	for _, v := range [...]uint64{p.Index, p.Term, sums} {
		p.Sum = (p.Sum ^ v) * 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio, as in Fibonacci hashing
		p.Sum ^= p.Sum >> 32
	}
	p.Sum = max(p.Sum, 1)
}

// Differs reports whether two points at the same index belong to different histories. If either
// hash is unknown, it compares only the terms.
func (p Point) Differs(other Point) bool {
	return p.Term != other.Term || p.Sum != other.Sum && p.Sum != 0 && other.Sum != 0
}

// Contradicts reports whether the two histories prove that their replicas have applied different
// entries.
func (h History) Contradicts(other History) bool {
	// A term that is over in both histories must have ended with the same entry.
	for _, end := range h.Ends {
		i := slices.IndexFunc(other.Ends, func(e Point) bool { return e.Term == end.Term })
		if i >= 0 && (other.Ends[i].Index != end.Index || other.Ends[i].Differs(end)) {
			return true
		}
	}
	// One replica may be behind the other, but then its last entry is in the other's history.
	return !h.contains(other.Applied) && !other.contains(h.Applied)
}

// contains reports whether this history includes p, the last applied entry of another replica. It
// also returns true if p is too old to decide.
func (h History) contains(p Point) bool {
	switch {
	case p.Index == h.Applied.Index:
		return !p.Differs(h.Applied)
	case p.Term >= h.Applied.Term:
		return p.Term == h.Applied.Term && p.Index < h.Applied.Index
	}
	// A single leader writes all entries of a term. So this history contains every entry of p's
	// term up to the last entry that it records for that term.
	i := slices.IndexFunc(h.Ends, func(end Point) bool { return end.Term >= p.Term })
	if i >= 0 && h.Ends[i].Term == p.Term {
		return p.Index <= h.Ends[i].Index
	}
	return i == 0 || len(h.Ends) == 0 // p is older than all recorded terms
}

// History returns the [History] of the entries that the store has applied: the last entry of each
// earlier term, and the last applied entry with its running hash.
func (s *Store) History() (h History, err error) {
	if h.Ends, err = getSystem[[]Point](s.getSystem, keyTerms); err != nil {
		return h, err
	}
	if h.Applied.Position, err = s.Applied(); err != nil {
		return h, err
	}
	head, err := s.historyHead()
	h.Applied.Sum = head.sum
	h.Time = head.time
	return h, err
}

// SetHistory records the position of the last entry in the batch, and the history's hash and time.
// It writes History.Ends only if endsChanged is set.
func (b *Batch) SetHistory(h History, endsChanged bool) error {
	b.b.Put(keyHistoryHead, historyHead{h.Applied.Sum, h.Time}.encode())
	if endsChanged {
		if err := b.setSystem(keyTerms, &h.Ends); err != nil {
			return err
		}
	}
	return b.SetApplied(h.Applied.Position)
}
