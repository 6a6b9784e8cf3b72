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

// reign is a run of entries of one leader.
type reign struct {
	leader      string
	term        uint64
	first, last uint64
}

func followAll(h History, reigns ...reign) History {
	for _, r := range reigns {
		lead(&h, nil, r.term, r.first, r.last, r.leader)
	}
	return h
}

func TestCompareHistories(t *testing.T) {
	common := followAll(History{}, reign{leader: "a", term: 1, first: 2, last: 10}, reign{leader: "b", term: 3, first: 12, last: 20})
	byC := reign{leader: "c", term: 4, first: 21, last: 30}
	byD := reign{leader: "d", term: 4, first: 21, last: 30}
	for name, test := range map[string]struct {
		a, b        []reign // what follows the common entries
		contradicts bool
	}{
		"the same":            {},
		"one is behind":       {b: []reign{{leader: "b", term: 3, first: 21, last: 30}}},
		"one is terms behind": {b: []reign{{leader: "c", term: 4, first: 22, last: 30}}},
		"one has an entry more": {
			a:           []reign{{leader: "b", term: 3, first: 21, last: 21}},
			b:           []reign{{leader: "c", term: 4, first: 23, last: 30}},
			contradicts: true,
		},
		"one term, two leaders": {a: []reign{byC}, b: []reign{byD}, contradicts: true},
		"two leaders, then common ones": {
			a:           []reign{byC, {leader: "e", term: 5, first: 31, last: 40}},
			b:           []reign{byD, {leader: "e", term: 5, first: 31, last: 50}},
			contradicts: true,
		},
	} {
		a, b := followAll(common, test.a...), followAll(common, test.b...)
		if got := a.Contradicts(b); got != test.contradicts || b.Contradicts(a) != got {
			t.Errorf("%s: got %v, and the other way round %v; want %v", name, got, b.Contradicts(a), test.contradicts)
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
			t.Fatalf("at index %d, Add returned %v, want %v", i, ok, i < 20)
		} else if !ok {
			break
		}
	}
}
