package cli

import (
	"io"
	"time"

	"github.com/schollz/progressbar/v3"
)

// ProgressInterval is the time between two updates of a progress bar.
const ProgressInterval = 250 * time.Millisecond

// Progress is a progress bar that counts bytes or steps. It is shown only on a terminal.
type Progress struct {
	bar     *progressbar.ProgressBar
	started bool // Step has been called
}

// NewProgress shows the progress of an input of size bytes; -1 means unknown.
func NewProgress(w io.Writer, size int64) *Progress {
	return &Progress{bar: progressbar.NewOptions64(size,
		progressbar.OptionSetVisibility(IsTerminal(w)),
		progressbar.OptionSetWriter(w),
		progressbar.OptionShowBytes(true),
		progressbar.OptionSetSpinnerChangeInterval(0), // otherwise a goroutine reads the bar without its lock
		progressbar.OptionThrottle(ProgressInterval),
		progressbar.OptionSetPredictTime(true),
		progressbar.OptionClearOnFinish(),
	)}
}

// newOutputProgress shows the progress of an output of unknown size. It shows nothing if the output
// itself is on the terminal.
func newOutputProgress(e *Env, out io.Writer) *Progress {
	if IsTerminal(out) {
		return NewProgress(io.Discard, -1)
	}
	return NewProgress(e.Stderr, -1)
}

// NewSteps shows the progress of a number of steps.
func NewSteps(w io.Writer, steps int) *Progress {
	return &Progress{bar: progressbar.NewOptions(steps,
		progressbar.OptionSetVisibility(IsTerminal(w)),
		progressbar.OptionSetWriter(w),
		progressbar.OptionShowCount(),
		progressbar.OptionSetPredictTime(true),
		progressbar.OptionClearOnFinish(),
	)}
}

// Step marks the previous step, if any, as done, and shows the description of the next step.
func (p *Progress) Step(next string) {
	if p.started {
		_ = p.bar.Add(1)
	}
	p.started = true
	p.bar.Describe(next)
}

// Write advances the bar by len(b) bytes.
func (p *Progress) Write(b []byte) (int, error) {
	_ = p.bar.Add(len(b))
	return len(b), nil
}

// Show sets the bytes read and the total size, which may change between calls.
func (p *Progress) Show(read, size int64) {
	p.bar.ChangeMax64(max(read, size, 1))
	_ = p.bar.Set64(read)
}

// Done completes the bar and erases it.
func (p *Progress) Done() { _ = p.bar.Finish() }
