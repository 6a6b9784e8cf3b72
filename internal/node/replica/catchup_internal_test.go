package replica

import "testing"

func TestProgressOmitsTheIndexesBeforeARestore(t *testing.T) {
	const start = 1798835514997716
	for want, b := range map[string]Behind{
		"has not yet applied any log entries": {Last: start + 10},
		"has yet to apply 7 log entries":      {Applied: start + 3, Last: start + 10},
		"has applied 3 of 10 log entries":     {First: start, Applied: start + 3, Last: start + 10},
	} {
		if got := b.Progress(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
