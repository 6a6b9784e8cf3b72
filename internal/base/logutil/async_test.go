package logutil_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/slogtest"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/logutil"
)

// The handler follows the contract of slog.Handler.
func TestHandler(t *testing.T) {
	var out bytes.Buffer
	h := logutil.NewAsyncHandler(slog.NewJSONHandler(&out, nil))
	err := slogtest.TestHandler(h, func() (results []map[string]any) {
		h.Flush(time.Minute)
		for d := json.NewDecoder(&out); ; {
			var m map[string]any
			if err := d.Decode(&m); errors.Is(err, io.EOF) {
				return results
			} else if err != nil {
				t.Fatal(err)
			}
			results = append(results, m)
		}
	})
	if err != nil {
		t.Error(err)
	}
}

type live struct{ n int }

func (l *live) String() string { return fmt.Sprint("n=", l.n) }

// A record keeps the values that its attributes had when it was logged.
func TestAttributesAreResolvedEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		h := logutil.NewAsyncHandler(slog.NewTextHandler(&out, nil))
		l, b := &live{1}, []byte("old")
		slog.New(h).Info("m", "value", l, slog.Group("g", "bytes", b, "err", errors.New("broken")))
		l.n = 2
		copy(b, "new")
		synctest.Wait()
		if got := out.String(); !strings.HasSuffix(got, "msg=m value=\"n=1\" g.bytes=\"old\" g.err=broken\n") {
			t.Errorf("logged %q, want the values as they were at the call", got)
		}
	})
}

// stuck is a handler that blocks until open is closed.
type stuck struct {
	slog.Handler
	open chan struct{}
}

func (s stuck) Handle(ctx context.Context, r slog.Record) error {
	<-s.open
	return s.Handler.Handle(ctx, r)
}

// Logging does not wait for a handler that blocks. Records that do not fit into the queue are
// counted, and reported when the handler continues.
func TestHandlerNeverBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		open := make(chan struct{})
		h := logutil.NewAsyncHandler(stuck{slog.NewTextHandler(&out, nil), open})
		log := slog.New(h)

		begun := time.Now()
		log.Info("first")
		synctest.Wait() // the first record is now blocked in the handler
		for range logutil.QueueSize + 5 {
			log.Info("m")
		}
		if time.Since(begun) > 0 || h.Dropped() != 5 {
			t.Errorf("waited for %v, dropped %d, want no wait and 5 dropped", time.Since(begun), h.Dropped())
		}

		h.Flush(time.Second)
		if took := time.Since(begun); took != time.Second {
			t.Errorf("Flush took %v, want 1s", took)
		}

		close(open)
		h.Flush(time.Second)
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		if last := lines[len(lines)-1]; len(lines) != logutil.QueueSize+2 || !strings.Contains(last, "lines=5") {
			t.Errorf("%d lines, the last is %s; want %d lines, the last with lines=5",
				len(lines), last, logutil.QueueSize+2)
		}
	})
}

// slow is a writer that blocks until open is closed, and fails afterwards if it has an error.
type slow struct {
	bytes.Buffer
	open chan struct{}
	err  error
}

func (s *slow) Write(p []byte) (int, error) {
	<-s.open
	n, _ := s.Buffer.Write(p)
	return n, s.err
}

// An AsyncWriter does not wait for the underlying writer, and does not return its errors.
func TestWriterNeverBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		below := &slow{open: make(chan struct{}), err: errors.New("disk full")}
		w := logutil.NewAsyncWriter(below, "%d missing\n")
		buffer := []byte("first\n")
		if n, err := w.Write(buffer); n != len(buffer) || err != nil {
			t.Errorf("Write: got %d, %v, want the full length and no error", n, err)
		}
		copy(buffer, "reused")
		synctest.Wait()
		for range logutil.QueueSize + 5 {
			fmt.Fprintln(w, "m")
		}
		close(below.open)
		w.Flush(time.Minute)
		if got, want := below.String(), "first\n"+strings.Repeat("m\n", logutil.QueueSize)+"5 missing\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
