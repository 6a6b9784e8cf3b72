package storage

import "github.com/syndtr/goleveldb/leveldb/util"

// reclaimPolicy says which garbage is worth a compaction.
type reclaimPolicy struct {
	minLevel int     // garbage in lower-numbered levels is left to goleveldb
	worth    float64 // live bytes that may be rewritten for each byte of garbage
	minGain  int64   // bytes of garbage that a range must have in addition
}

// gain returns the benefit minus the cost of compacting what a sample stands for, in bytes of
// garbage.
func (policy reclaimPolicy) gain(entry sample) int64 {
	switch {
	case !entry.garbage:
		return -int64(float64(entry.bytes) / policy.worth)
	case entry.table.Level < policy.minLevel:
		return 0
	}
	return entry.bytes
}

// gain returns the gain of compacting all that a survey stands for.
func (v survey) gain(policy reclaimPolicy) (sum int64) {
	for _, entry := range v {
		sum += policy.gain(entry)
	}
	return sum
}

// sampleSpan is the samples [from, to) of a survey.
type sampleSpan struct{ from, to int }

// worthCompacting returns the spans whose gain reaches the policy's minimum, by Kadane's algorithm
// for the maximum subarray. If there is none, the gain of the whole store is below the minimum too.
func (v survey) worthCompacting(policy reclaimPolicy) (spans []sampleSpan) {
	for next := 0; next < len(v); {
		span := sampleSpan{from: next}
		var sum, best int64
		for more := true; more; more = sum > 0 && next < len(v) {
			sum += policy.gain(v[next])
			next++
			if sum > best {
				best, span.to = sum, next
			}
		}

		if best > 0 && best >= policy.minGain {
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

// plan returns the compactions that a policy asks for. Each costs about as much as rewriting
// maxBytes.
func (v survey) plan(policy reclaimPolicy, maxBytes int64) (parts []reclaimPart) {
	for _, span := range v.worthCompacting(policy) {
		parts = append(parts, v.parts(span, maxBytes)...)
	}
	return parts
}

// garbageDiscount is how much cheaper it is to drop a byte in a compaction than to rewrite it.
const garbageDiscount = 8

// parts divides a span into compactions that each cost about as much as rewriting maxBytes. Garbage
// can reach up to the neighboring samples, so each range does too.
func (v survey) parts(span sampleSpan, maxBytes int64) (parts []reclaimPart) {
	for i := span.from; i < span.to; {
		part := reclaimPart{garbageKeys: map[int64]string{}}
		if i > 0 {
			part.keys.Start = []byte(v[i-1].key)
		}

		for live := int64(0); i < span.to && live+part.garbage/garbageDiscount < maxBytes; i++ {
			if entry := v[i]; entry.garbage {
				part.garbage += entry.bytes
				part.garbageKeys[entry.table.Number] = entry.key
			} else {
				live += entry.bytes
			}
		}

		if i < len(v) {
			part.keys.Limit = []byte(v[i].key) // inclusive, for a compaction
		}

		if part.garbage > 0 {
			parts = append(parts, part)
		}
	}
	return parts
}
