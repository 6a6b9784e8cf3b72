package storage

import "testing"

// lead adds entries of one leader, with data that identifies it.
func lead(h *History, t *Trail, term, first, last uint64, who string) {
	for i := first; i <= last; i++ {
		h.Follow(Position{Index: i, Term: term}, nil, []byte(who))
		if t != nil && !t.Add([]Point{h.Applied}) {
			panic("contradicts what was compared before")
		}
	}
}

func TestCompareHistories(t *testing.T) {
	var common History
	lead(&common, nil, 1, 2, 10, "a")
	lead(&common, nil, 3, 12, 20, "b")
	for name, test := range map[string]struct {
		a, b func(*History)
		want bool
	}{
		"the same":                      {func(*History) {}, func(*History) {}, false},
		"one is behind":                 {func(*History) {}, func(h *History) { lead(h, nil, 3, 21, 30, "b") }, false},
		"one is terms behind":           {func(*History) {}, func(h *History) { lead(h, nil, 4, 22, 30, "c") }, false},
		"one has an entry more":         {func(h *History) { lead(h, nil, 3, 21, 21, "b") }, func(h *History) { lead(h, nil, 4, 23, 30, "c") }, true},
		"one term, two leaders":         {func(h *History) { lead(h, nil, 4, 21, 30, "c") }, func(h *History) { lead(h, nil, 4, 21, 30, "d") }, true},
		"two leaders, then common ones": {func(h *History) { lead(h, nil, 4, 21, 30, "c"); lead(h, nil, 5, 31, 40, "e") }, func(h *History) { lead(h, nil, 4, 21, 30, "d"); lead(h, nil, 5, 31, 50, "e") }, true},
	} {
		a, b := common, common
		test.a(&a)
		test.b(&b)
		if got := a.Contradicts(b); got != test.want || b.Contradicts(a) != got {
			t.Errorf("%s: %v, and the other way round %v", name, got, b.Contradicts(a))
		}
	}
}

func TestTrail(t *testing.T) {
	var a, b History
	ta, tb := NewTrail(), NewTrail()
	lead(&a, ta, 1, 2, 10, "a")
	lead(&b, tb, 1, 2, 8, "a")
	if !ta.Compare(tb.Latest()) || !tb.Compare(ta.Latest()) {
		t.Error("a replica that is behind is reported as diverged")
	}
	lead(&b, tb, 1, 9, 12, "a")
	if !tb.Compare(ta.Latest()) {
		t.Error("a replica that has caught up is reported as diverged")
	}
	lead(&a, ta, 1, 11, 11, "x")
	if tb.Compare(ta.Latest()) {
		t.Error("a different entry at the same index is not detected")
	}
	lead(&a, ta, 1, 12, 20, "a")
	if !tb.Compare(ta.Latest()) {
		t.Error("a point ahead of the trail is reported as diverged")
	}
	for i := uint64(13); ; i++ {
		b.Follow(Position{Index: i, Term: 1}, nil, []byte("a"))
		if ok := tb.Add([]Point{b.Applied}); ok != (i < 20) {
			t.Fatalf("at %d: %v", i, ok)
		} else if !ok {
			break
		}
	}
}
