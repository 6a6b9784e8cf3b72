package membership

import "testing"

func TestBaselineObserve(t *testing.T) {
	following := Baseline{Leader: "a", Term: 4}
	leaderless := Baseline{Term: 4}
	handedOver := Baseline{Term: 4, HandedOver: true}
	outOfTouch := Baseline{Term: 4, OutOfTouch: true}

	for _, test := range []struct {
		name     string
		baseline Baseline
		observed Observation
		ends     bool
		next     Baseline // matters only if ends is false
	}{
		{
			name:     "an election is under way",
			baseline: following,
			observed: Observation{Term: 5, CandidateTerm: 5},
			next:     following,
		},
		{
			name:     "the same leader is elected again",
			baseline: following,
			observed: Observation{Leader: "a", Term: 5, CandidateTerm: 5},
			next:     following,
		},
		{
			name:     "a different leader is elected",
			baseline: following,
			observed: Observation{Leader: "b", Term: 5, CandidateTerm: 5},
			ends:     true,
		},
		{
			name:     "a partition hid the election of a different leader",
			baseline: following,
			observed: Observation{Leader: "b", Term: 5},
			ends:     true,
		},
		{
			name:     "the node itself is elected, because no other is",
			baseline: following,
			observed: Observation{Leader: "self", IsSelf: true, Term: 5},
			next:     Baseline{Leader: "self", Term: 5},
		},
		{
			name:     "the leader of the same term is reachable again",
			baseline: leaderless,
			observed: Observation{Leader: "a", Term: 4},
			next:     following,
		},
		{
			name:     "the unreachable leader is elected again",
			baseline: leaderless,
			observed: Observation{Leader: "a", Term: 5, CandidateTerm: 5},
			ends:     true,
		},
		{
			name:     "the node still names itself after its handover",
			baseline: handedOver,
			observed: Observation{Leader: "self", IsSelf: true, Term: 4},
			next:     handedOver,
		},
		{
			name:     "its successor is elected",
			baseline: handedOver,
			observed: Observation{Leader: "b", Term: 6, CandidateTerm: 6},
			next:     Baseline{Leader: "b", Term: 6},
		},
		{
			name:     "a leader was elected while the node was down",
			baseline: outOfTouch,
			observed: Observation{Leader: "b", Term: 6},
			next:     Baseline{Leader: "b", Term: 6},
		},
		{
			name:     "the node has seen only an earlier election",
			baseline: outOfTouch,
			observed: Observation{Leader: "b", Term: 6, CandidateTerm: 4},
			next:     Baseline{Leader: "b", Term: 6},
		},
		{
			name:     "the node has voted in the first election after its start",
			baseline: outOfTouch,
			observed: Observation{Leader: "b", Term: 5, CandidateTerm: 5},
			ends:     true,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			ends, next := test.baseline.Observe(test.observed)

			if ends != test.ends {
				t.Errorf("ends is %v, want %v", ends, test.ends)
			}
			if !ends && next != test.next {
				t.Errorf("the next baseline is %+v, want %+v", next, test.next)
			}
		})
	}
}
