package storage

import "github.com/syndtr/goleveldb/leveldb/util"

// reclaimPolicy says which garbage is worth a compaction.
type reclaimPolicy struct {
	minLevel int   // garbage in lower-numbered levels is left to goleveldb
	worth    int64 // live bytes that may be rewritten for each byte of garbage
	minGain  int64 // bytes of garbage that a range must have in addition
}

// gain returns the benefit minus the cost of compacting what a probe stands for, in units of the
// cost of a live probe.
func (policy reclaimPolicy) gain(p probe) int64 {
	switch {
	case !p.garbage:
		return -1
	case p.table.Level < policy.minLevel:
		return 0
	}
	return policy.worth
}

// probeSpan is the probes [from, to) of a survey.
type probeSpan struct{ from, to int }

// worthCompacting returns the spans whose gain reaches the policy's minimum, by Kadane's algorithm
// for the maximum subarray. If there is none, the gain of the whole store is below the minimum too.
func (v survey) worthCompacting(policy reclaimPolicy) (spans []probeSpan) {
	for next := 0; next < len(v.probes); {
		span := probeSpan{from: next}
		var sum, best int64
		for more := true; more; more = sum > 0 && next < len(v.probes) {
			sum += policy.gain(v.probes[next])
			next++
			if sum > best {
				best, span.to = sum, next
			}
		}
		if best > 0 && best*v.step >= policy.minGain*policy.worth {
			spans = append(spans, span)
			next = span.to // the rest may contain a smaller span
		}
	}
	return spans
}

// reclaimPart is the work of one compaction.
type reclaimPart struct {
	keys        util.Range
	garbage     int64            // estimate, in bytes
	garbageKeys map[int64]string // one key for each table that has garbage, by table number
}

// garbageDiscount is how much cheaper it is to drop a byte in a compaction than to rewrite it.
const garbageDiscount = 8

// parts divides a span into compactions that each cost about as much as rewriting maxBytes. Garbage
// can reach up to the neighboring probes, so each range does too.
func (v survey) parts(span probeSpan, maxBytes int64) (parts []reclaimPart) {
	for i := span.from; i < span.to; {
		part := reclaimPart{garbageKeys: map[int64]string{}}
		if i > 0 {
			part.keys.Start = []byte(v.probes[i-1].key)
		}
		for live := int64(0); i < span.to && live+part.garbage/garbageDiscount < maxBytes; i++ {
			if p := v.probes[i]; p.garbage {
				part.garbage += v.step
				part.garbageKeys[p.table.Number] = p.key
			} else {
				live += v.step
			}
		}
		if i < len(v.probes) {
			part.keys.Limit = []byte(v.probes[i].key) // inclusive, for a compaction
		}
		if part.garbage > 0 {
			parts = append(parts, part)
		}
	}
	return parts
}
