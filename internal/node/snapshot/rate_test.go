package snapshot

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// A sender that pauses between chunks still reaches the configured rate, and does not exceed it.
func TestRateIsReachedDespitePauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate, chunks, pause = 64 << 20, 640, 10 * time.Millisecond
		w := limitedWriter{t.Context(), io.Discard, New(Config{Rate: rate}).limiter, func(int) {}}
		chunk, start := make([]byte, 1<<20), time.Now()
		for range chunks {
			time.Sleep(pause)
			if _, err := w.Write(chunk); err != nil {
				t.Fatal(err)
			}
		}
		if got := chunks << 20 / time.Since(start).Seconds() / rate; got < 0.98 || got > 1.02 {
			t.Errorf("the transfer ran at %.2f of its rate, want 0.98 to 1.02", got)
		}
	})
}
