package session

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// The most recent callers keep their writers. The least recently used writer is evicted, and its
// session is closed.
func TestWriters(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var ended atomic.Int64
	w := NewWriters(func(access.Caller) *Writer {
		return New(ctx, Config{Abandoned: &Abandoned{}, Send: func(_ context.Context, cmd []byte) (command.Result, error) {
			if c, err := command.Decode(cmd); err != nil || c.Kind != command.KindEnd {
				t.Errorf("it sends %+v, %v, want a command of KindEnd", c, err)
			}
			ended.Add(1)
			return command.Result{}, nil
		}})
	})
	writer := func(i int) *Writer {
		got, err := w.Of(access.Client(fmt.Sprint(i)))
		if err != nil {
			t.Fatal(i, err)
		}
		return got
	}

	first, second := writer(0), writer(1)
	second.sequencer.session = 17
	for i := range maxWriters {
		if i != 1 {
			writer(i)
		}
	}

	writer(maxWriters)
	w.retired.Wait()
	if writer(0) != first {
		t.Error("writer 0 was evicted, want the least recently used one")
	}
	if got := ended.Load(); got != 1 {
		t.Errorf("%d sessions were closed, want 1", got)
	}

	for _, u := range w.byCaller {
		u.groupsInFlight++ // simulate a write in flight
	}
	if _, err := w.Of(access.Client("late")); !errors.Is(err, errs.ErrTooManyWriters) || !errors.Is(err, errs.ErrNotApplied) {
		t.Errorf("one more, while all are busy: %v, want ErrTooManyWriters and ErrNotApplied", err)
	}

	cancel()
	w.Close(errors.New("the end"))
	if _, err := w.Of(access.Client("late")); !errors.Is(err, errs.ErrNotApplied) {
		t.Errorf("after Close: %v, want ErrNotApplied", err)
	}
}
