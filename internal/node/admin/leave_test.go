package admin

import (
	"testing"

	"github.com/skiffdb/skiff/internal/membership"
)

const first, again = membership.StopFirstRequest, membership.StopAfterRefusal

func TestWhichRemovalsNeedANewEntry(t *testing.T) {
	const previousStep, since = 5, 7
	for name, test := range map[string]struct {
		change    membership.Change
		noStandby bool
		want      uint64
	}{
		"Leave":                    {change: membership.Change{AwaitSync: true}, noStandby: true, want: since},
		"a stop with a standby":    {change: membership.Change{Stop: first}, want: since},
		"a stop without a standby": {change: membership.Change{Stop: first}, noStandby: true, want: previousStep},
		"a stop after a refusal":   {change: membership.Change{Stop: again}, noStandby: true, want: since},
	} {
		r := removal{Change: test.change, since: since, previousStep: previousStep}
		r.step.noStandby = test.noStandby
		if got := r.syncIndex(); got != test.want {
			t.Errorf("%s: got the index %d, want %d", name, got, test.want)
		}
	}
}

func TestRepeatedRequestKeepsItsIndex(t *testing.T) {
	var requests leaveRequests
	for _, step := range []struct {
		name                  string
		stage                 membership.StopStage
		term, nextIndex, want uint64
	}{
		{name: "the first request", stage: first, term: 1, nextIndex: 10, want: 10},
		{name: "its repetition", stage: again, term: 1, nextIndex: 20, want: 10},
		{name: "the next stop", stage: first, term: 1, nextIndex: 30, want: 30},
		{name: "a repetition in a later term", stage: again, term: 3, nextIndex: 40, want: 40},
		{name: "another one", stage: again, term: 3, nextIndex: 50, want: 40},
	} {
		c := membership.Change{Address: "a", Stop: step.stage}
		if got := requests.since(c, step.term, step.nextIndex); got != step.want {
			t.Errorf("%s: got the index %d, want %d", step.name, got, step.want)
		}
	}
}
