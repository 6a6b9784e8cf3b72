package main

import (
	"testing"
	"time"
)

func TestHistogram(t *testing.T) {
	var h histogram
	for i := range 1000 {
		h.add(time.Duration(i) * time.Millisecond)
	}
	for q, want := range map[float64]time.Duration{
		0:    0,
		0.5:  500 * time.Millisecond,
		0.99: 990 * time.Millisecond,
		1:    999 * time.Millisecond,
	} {
		if got := h.quantile(q); got > want || got < want-want/64 {
			t.Errorf("quantile %v is %v, want %v", q, got, want)
		}
	}
}
