package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
)

func kindOf(failure error) error { return fmt.Errorf("%w: %w", errs.ErrFailed, failure) }

// Operations can start only in the phases Running and HandingOver. BeginStop has no effect on a
// node that is starting or already stopping.
func TestLifecyclePhases(t *testing.T) {
	t.Parallel()
	l := New(func(error) {}, kindOf)
	for _, step := range []struct {
		name    string
		do      func()
		phase   Phase
		begins  bool
		running bool
	}{
		{"created", func() {}, Created, false, false},
		{"starts", func() { l.Change(Created, Starting) }, Starting, false, false},
		{"is stopped too early", func() { l.BeginStop() }, Starting, false, false},
		{"runs", func() { l.Run(func() {}) }, Running, true, true},
		{"is started again", func() { l.Change(Created, Starting) }, Running, true, true},
		{"hands over", func() { l.BeginStop() }, HandingOver, true, false},
		{"is stopped again", func() { l.BeginStop() }, HandingOver, true, false},
		{"stops", func() { l.Change(HandingOver, Stopping) }, Stopping, false, false},
		{"has stopped", func() { l.Close(nil) }, Stopped, false, false},
	} {
		step.do()
		err := l.Begin()
		if err == nil {
			l.Done()
		}
		if l.phase != step.phase || l.IsRunning() != step.running || (err == nil) != step.begins {
			t.Errorf("%s: got phase %d, running: %v, and the error %v; want phase %d, running: %v, and success: %v",
				step.name, l.phase, l.IsRunning(), err, step.phase, step.running, step.begins)
		}
	}
}

// After a node has failed, operations return the first failure, which is reported once.
func TestLifecycleOfFailedNode(t *testing.T) {
	t.Parallel()
	reports := 0
	l := New(func(error) { reports++ }, kindOf)
	l.Run(func() {})
	why := errors.New("a disk is full")
	l.Fail(why)
	l.Fail(errors.New("another one"))
	<-l.Failed()
	if err := l.Begin(); !errors.Is(err, errs.ErrFailed) || !errors.Is(err, why) || reports != 1 {
		t.Errorf("got %v after %d reports, want ErrFailed with %q after 1", err, reports, why)
	}
}

// AwaitClose returns when everything is closed. If its context is done, it still waits for the
// minimum time.
func TestLifecycleAwaitClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := New(func(error) {}, kindOf)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begun := time.Now()
		if _, closed := l.AwaitClose(ctx, begun.Add(5*time.Second)); closed || time.Since(begun) != 5*time.Second {
			t.Errorf("AwaitClose returned closed = %v after %v, want false after 5s", closed, time.Since(begun))
		}
		time.AfterFunc(time.Minute, func() { l.Close(nil) })
		if _, closed := l.AwaitClose(t.Context(), time.Now()); !closed {
			t.Error("it did not wait")
		}
	})
}
