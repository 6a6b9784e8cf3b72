package syncutil

import "testing"

func TestSignalsCoalesce(t *testing.T) {
	c := make(chan struct{}, 1)
	Signal(c)
	Signal(c)
	if len(c) != 1 {
		t.Errorf("%d signals are pending, want 1", len(c))
	}
}
