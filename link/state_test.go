package link

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"testing"

	"pgregory.net/rapid"
)

// site is a cluster in the model: its states by key, and its clock.
type modelSite struct {
	name    string
	version uint64
	skew    int64
	states  map[string]state
}

func (s *modelSite) write(key string, now int64, value []byte) state {
	s.version++
	old := s.states[key]
	next := state{record{Writes: old.Writes.with(s.name, s.version), Time: max(now+s.skew, old.Time+1), Deleted: value == nil, Sum: hashOf(value)}, value}
	s.states[key] = next
	return next
}

// exchange is what a link does with a key.
func exchange(t *rapid.T, l *link, a, b *modelSite, key string) {
	next, _, err := l.decide(context.Background(), unit{name: key}, a.states[key], b.states[key])
	if err != nil {
		t.Fatal(err)
	}
	a.states[key], b.states[key] = next, next
}

// Any schedule of writes, deletions and exchanges between three clusters, on lines that are cut for any time and with
// clocks that say anything, ends with the same content in all. Without a resolver each key has the last write by time, and
// never one that another write had seen. Counters have everything that was added. With any resolver the content is
// something that was written.
func TestModelOfThreeClusters(t *testing.T) {
	for name, resolver := range map[string]Resolver{"latest": Latest, "greatest": Greatest, "counters": Counters} {
		t.Run(name, func(t *testing.T) {
			l := &link{options: Options{Resolve: resolver}, maxValue: math.MaxInt}
			rapid.Check(t, func(t *rapid.T) { checkModel(t, l, name) })
		})
	}
}

func checkModel(t *rapid.T, l *link, resolver string) {
	var sites []*modelSite
	for i := range 3 {
		sites = append(sites, &modelSite{name: fmt.Sprint("site", i), skew: int64(rapid.IntRange(-50, 50).Draw(t, "skew")), states: map[string]state{}})
	}
	keys := []string{"a", "b"}
	latest, sums, written := map[string]state{}, map[string]int64{}, map[string]bool{"": true}
	for now := range int64(rapid.IntRange(1, 40).Draw(t, "steps")) {
		key := rapid.SampledFrom(keys).Draw(t, "key")
		i := rapid.IntRange(0, 2).Draw(t, "site")
		if rapid.Bool().Draw(t, "exchange") {
			exchange(t, l, sites[i], sites[(i+1)%3], key)
			continue
		}
		value := fmt.Appendf(nil, "%d", now)
		if resolver == "counters" {
			n := int64(rapid.IntRange(-5, 5).Draw(t, "added"))
			sums[key] += n
			var err error
			if value, _, err = addTo(sites[i].states[key].value, sites[i].name, n); err != nil {
				t.Fatal(err)
			}
		} else if rapid.IntRange(0, 3).Draw(t, "delete") == 0 {
			value = nil
		}
		written[string(value)] = true
		if w, l := sites[i].write(key, now, value), latest[key]; w.later(&l.record) {
			latest[key] = w
		}
	}
	for range 2 {
		for i := range 3 {
			for _, key := range keys {
				exchange(t, l, sites[i], sites[(i+1)%3], key)
			}
		}
	}
	for _, key := range keys {
		got, want := sites[0].states[key], latest[key]
		for _, s := range sites[1:] {
			if other := s.states[key]; compareRecords(&got.record, &other.record) != identical || !bytes.Equal(other.value, got.value) {
				t.Errorf("%s has %q under %s, and %s has %q", s.name, other.value, key, sites[0].name, got.value)
			}
		}
		switch resolver {
		case "latest":
			if got.Deleted != want.Deleted || !bytes.Equal(got.value, want.value) {
				t.Errorf("%q is under %s, want %q", got.value, key, want.value)
			}
		case "counters":
			if sum, err := Sum(got.value); err != nil || sum != sums[key] {
				t.Errorf("%s is %d, %v, want %d", key, sum, err, sums[key])
			}
		default:
			if !written[string(got.value)] {
				t.Errorf("%q is under %s, and nobody wrote it", got.value, key)
			}
		}
	}
}
