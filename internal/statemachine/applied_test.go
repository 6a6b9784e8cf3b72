package statemachine

import "testing"

func TestAdvancedIsClosedWhenTheAppliedIndexGrows(t *testing.T) {
	closed := func(c <-chan struct{}) bool {
		select {
		case <-c:
			return true
		default:
			return false
		}
	}
	m := freshMachine(t)
	for _, step := range []struct {
		apply, awaited, want uint64
		before, after        bool // whether the channel is closed
	}{
		{1, 0, 1, true, true},
		{2, 2, 2, false, true},
		{5, 9, 5, false, true}, // the index has grown, so the caller checks again
		{4, 9, 5, false, false},
		{5, 6, 5, false, false},
		{7, 5, 7, true, true},
	} {
		advanced := m.Advanced(step.awaited)
		before := closed(advanced)
		m.results(t, registerEntry(step.apply))
		if after := closed(advanced); before != step.before || after != step.after || m.Applied() != step.want {
			t.Errorf("entry %d, awaiting %d: closed before %v, after %v, applied %d; want %v, %v and %d",
				step.apply, step.awaited, before, after, m.Applied(), step.before, step.after, step.want)
		}
	}
}
