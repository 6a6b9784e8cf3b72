package link

import (
	"bytes"
	"context"
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// modelSite is a cluster in the model.
type modelSite struct {
	name    string
	version uint64
	skew    int64
	states  map[string]state
}

func (s *modelSite) write(key string, now int64, value []byte) state {
	s.version++
	old := s.states[key]
	s.states[key] = old.afterWrite(s.name, value, s.version, now+s.skew)
	return s.states[key]
}

// mergeKey merges a key between two sites, as a link does.
func mergeKey(t *rapid.T, r Resolver, a, b *modelSite, key string) {
	v, err := merge(a.states[key], b.states[key], func(x, y Version) (Version, error) {
		return r(context.Background(), Conflict{A: x, B: y})
	})
	require.NoError(t, err)
	a.states[key], b.states[key] = v.state, v.state
}

// Three clusters converge under any schedule of writes, deletions and merges, with skewed clocks.
// Latest keeps the last write, and never one that another write follows. Counters keep all
// additions. Greatest keeps a value that was written.
func TestModelOfThreeClusters(t *testing.T) {
	for _, name := range []string{"latest", "greatest", "counters"} {
		t.Run(name, func(t *testing.T) {
			rapid.Check(t, func(t *rapid.T) { checkModel(t, name) })
		})
	}
}

func checkModel(t *rapid.T, resolver string) {
	var sites []*modelSite
	for i := range 3 {
		sites = append(sites, &modelSite{
			name:   fmt.Sprint("site", i),
			skew:   int64(rapid.IntRange(-50, 50).Draw(t, "skew")),
			states: map[string]state{},
		})
	}

	keys := []string{"a", "b"}
	latest, sums, written := map[string]state{}, map[string]int64{}, map[string]bool{"": true}
	for now := range int64(rapid.IntRange(1, 40).Draw(t, "steps")) {
		key := rapid.SampledFrom(keys).Draw(t, "key")
		i := rapid.IntRange(0, 2).Draw(t, "site")
		if rapid.Bool().Draw(t, "exchange") {
			mergeKey(t, Resolvers[resolver], sites[i], sites[(i+1)%3], key)
			continue
		}

		value := fmt.Appendf(nil, "%d", now)
		if resolver == "counters" {
			n := int64(rapid.IntRange(-5, 5).Draw(t, "added"))
			sums[key] += n
			var err error
			if value, _, err = addToCounter(sites[i].states[key].value, sites[i].name, n); err != nil {
				t.Fatal(err)
			}
		} else if rapid.IntRange(0, 3).Draw(t, "delete") == 0 {
			value = nil
		}

		written[string(value)] = true
		if w, l := sites[i].write(key, now, value), latest[key]; w.isLaterThan(&l.record) {
			latest[key] = w
		}
	}

	for range 2 {
		for i := range 3 {
			for _, key := range keys {
				mergeKey(t, Resolvers[resolver], sites[i], sites[(i+1)%3], key)
			}
		}
	}

	for _, key := range keys {
		got, want := sites[0].states[key], latest[key]
		for _, s := range sites[1:] {
			if other := s.states[key]; compareRecords(&got.record, &other.record) != identical ||
				!bytes.Equal(other.value, got.value) {
				t.Errorf("%s has %q under %s, and %s has %q", s.name, other.value, key, sites[0].name, got.value)
			}
		}

		switch resolver {
		case "latest":
			if got.Deleted != want.Deleted || !bytes.Equal(got.value, want.value) {
				t.Errorf("%q is the value of %s, want %q", got.value, key, want.value)
			}
		case "counters":
			if sum, err := Sum(got.value); err != nil || sum != sums[key] {
				t.Errorf("%s is %d, %v, want %d", key, sum, err, sums[key])
			}
		default:
			if !written[string(got.value)] {
				t.Errorf("%q is the value of %s, but was never written", got.value, key)
			}
		}
	}
}
