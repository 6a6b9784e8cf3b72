package skifftest

import (
	"strings"
	"testing"
	"time"
)

// find reports the cluster's leaked goroutines, and ignores other clusters.
func TestLeaks(t *testing.T) {
	mine, others := leakDetector{"mine"}, leakDetector{"others"}
	run, done := make(chan struct{}), make(chan struct{})
	mine.run(func() { go func() { go leave(run, done) }() })
	others.run(func() { go leave(run, done) })
	<-run
	<-run
	if err := mine.waitForExit(50 * time.Millisecond); err == nil || !strings.Contains(err.Error(), "skifftest.leave") {
		t.Errorf("found: %v, want an error that names skifftest.leave", err)
	}
	close(done)
	if err := mine.waitForExit(time.Minute); err != nil {
		t.Error(err)
	}
}

func leave(run, done chan struct{}) { run <- struct{}{}; <-done }
