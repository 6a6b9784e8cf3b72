package replica

import "testing"

func TestMissRate(t *testing.T) {
	type phase struct{ rounds, hits, misses int }
	for _, c := range []struct {
		name   string
		phases []phase
		seldom bool
	}{
		{"no reads", nil, true},
		{"one write under sixteen readers", []phase{{1, 0, 16}}, true},
		{"one miss in ten", []phase{{1000, 9, 1}}, true},
		{"one miss in three", []phase{{1000, 2, 1}}, false},
		{"a long read-only past does not hide misses", []phase{{1, 100_000, 100}}, false},
		{"writes have stopped", []phase{{1, 0, 100_000}, {1, 1000, 0}}, true},
	} {
		var m missRate
		for _, p := range c.phases {
			for range p.rounds {
				for i := range p.hits + p.misses {
					m.record(i >= p.hits)
				}
			}
		}
		if m.isLow() != c.seldom {
			t.Errorf("%s: got isLow = %v, want %v", c.name, !c.seldom, c.seldom)
		}
	}
}
