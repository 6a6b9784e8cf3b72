package errs

import (
	"context"
	"errors"
	"slices"

	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/base/sched"
)

// ThisProcess is the subject of a CPU hint in an error that stays in the process.
const ThisProcess = "this process"

// ExplainTimeout applies [WithCPUHint] to the errors that a lack of CPU can cause.
func ExplainTimeout(err error, subject string) error {
	if sched.Shortage() > 0 && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrNoLeader)) {
		return WithCPUHint(err, subject)
	}
	return err
}

// WithCPUHint adds to err's text that this process is out of CPU, if it is. subject names the process
// for the reader. The result matches the same errors.
func WithCPUHint(err error, subject string) error {
	if err == nil || sched.Shortage() == 0 {
		return err
	}
	hint := problem.Problem{Code: problem.OutOfCPU, Detail: subject}
	if slices.Contains(problem.All(err), hint) { // from an earlier attempt
		return err
	}
	return problem.With(&cpuHint{err, subject}, hint)
}

// cpuHint formats its text only on demand, since many calls fail with it while CPU time is short.
type cpuHint struct {
	err     error
	subject string
}

func (e *cpuHint) Unwrap() error { return e.err }

func (e *cpuHint) Error() string {
	return e.err.Error() + "; " + e.subject + " " + sched.OutOfCPU + ": " + sched.Advice
}
