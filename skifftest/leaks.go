package skifftest

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"runtime/pprof"
	"strings"
	"time"
)

// leakDetector finds the goroutines that a cluster leaks. It identifies them by a pprof label,
// which new goroutines inherit. So other tests can run in parallel.
type leakDetector struct{ id string } // unique per cluster

const leakLabel = "skifftest"

// run calls fn with the cluster's pprof label.
func (l leakDetector) run(fn func()) {
	pprof.Do(context.Background(), pprof.Labels(leakLabel, l.id), func(context.Context) { fn() })
}

// waitForExit returns an error with the stacks of the labeled goroutines that have not exited
// within timeout.
func (l leakDetector) waitForExit(timeout time.Duration) error {
	if inBubble() {
		// Each check formats the stacks of the whole process. So first wait for goleveldb's pool
		// goroutine, which costs nothing on the fake clock.
		time.Sleep(time.Second + time.Millisecond)
	}

	for begun, wait := time.Now(), time.Millisecond; ; wait *= 2 {
		stacks := l.remainingStacks()
		if len(stacks) == 0 {
			return nil
		}
		if time.Since(begun) > timeout {
			return fmt.Errorf("goroutines leaked by %s, or by a Logger or Transport passed to it:\n%s",
				l.id, strings.Join(stacks, "\n"))
		}
		time.Sleep(wait)
	}
}

// remainingStacks returns the stacks with the label in the goroutine profile, each with a count.
// Outside a synctest bubble, it ignores goleveldb's pool goroutine, which exits up to a second
// late.
func (l leakDetector) remainingStacks() (stacks []string) {
	var profile bytes.Buffer
	if err := pprof.Lookup("goroutine").WriteTo(&profile, 1); err != nil { // 1: text, with labels
		return []string{err.Error()}
	}

	bubble := inBubble()
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		if strings.Contains(stack, fmt.Sprintf("%q:%q", leakLabel, l.id)) && (bubble || !isPoolDrain(stack)) {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

// isPoolDrain reports whether a stack is the goroutine that drains goleveldb's memdb pool. It exits
// up to a second after Close.
func isPoolDrain(stack string) bool { return strings.Contains(stack, "leveldb.(*DB).mpoolDrain") }

// inBubble reports whether the caller is in a synctest bubble. There, waiting takes no real time,
// and no goroutine may outlive the bubble.
func inBubble() bool {
	// The first line of a goroutine's stack trace names its bubble.
	header := make([]byte, 256)
	header = header[:runtime.Stack(header, false)]
	state, _, _ := bytes.Cut(header, []byte("\n"))
	return bytes.Contains(state, []byte("synctest bubble"))
}
