package overload_test

import (
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/skifftest"
)

// logBuffer collects the log of a cluster.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(line)
}

func (b *logBuffer) count(text string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.text.String(), text)
}

func (b *logBuffer) option() skifftest.Option {
	return skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Logger = slog.New(slog.NewTextHandler(b, nil)) })
}

func blamesOverload(call load.Call) bool { return strings.Contains(call.Err.Error(), "overloaded") }

func TestOverloadIsReported(t *testing.T) {
	log := new(logBuffer)
	run(t, []scenario{{"at the leader", narrow, true, func(c *cluster) {
		node := c.Node(c.leader)
		failed := load.Open(3*capacity, measured, time.Second, put(valueSize, c.atLeader())).Failed()
		unsent := failed.Where(func(call load.Call) bool { return errors.Is(call.Err, skiff.ErrNotApplied) })
		if explained := unsent.Where(blamesOverload); len(explained) <= len(failed)/2 {
			c.t.Errorf("%d of %d errors are ErrNotApplied and name the overload, want most", len(explained), len(failed))
		}
		got := node.Stats().Writes
		if !got.Overloaded || got.AbandonedUnsent != uint64(len(unsent)) || got.AbandonedSent != uint64(len(failed)-len(unsent)) {
			c.t.Errorf("got %+v, want an overload with %d abandoned writes, %d of them unsent", got, len(failed), len(unsent))
		}
		time.Sleep(10 * time.Second)
		if began, ended := log.count(`"overloaded: `), log.count("no longer overloaded"); began != 1 || ended != 1 {
			c.t.Errorf("the log has %d starts and %d ends of an overload, want one of each", began, ended)
		}
		if node.Stats().Writes.Overloaded {
			c.t.Error("the node still reports an overload, want it to be over")
		}
	}}}, log.option())
}

// With thousands of patient callers, the writer refuses the excess only half of the time.
func TestLongOverloadIsReportedOnce(t *testing.T) {
	log := new(logBuffer)
	run(t, []scenario{{"default timeout", narrow, false, func(c *cluster) {
		load.Open(3*4*capacity, 5*defaultTimeout, defaultTimeout, put(valueSize/4, c.atLeader()))
		time.Sleep(10 * time.Second)
		if began, ended := log.count(`"overloaded: `), log.count("no longer overloaded"); began != 1 || ended != 1 {
			c.t.Errorf("the log has %d starts and %d ends of an overload, want one that is over", began, ended)
		}
	}}}, log.option())
}

func TestOverloadByClientsIsReported(t *testing.T) {
	run(t, []scenario{{"at the leader", narrow, true, func(c *cluster) {
		load.Open(3*capacity, measured, time.Second, put(valueSize, c.dial(200)...))
		if got := c.Node(c.leader).Stats().Writes; !got.Overloaded || got.AbandonedSent == 0 {
			c.t.Errorf("got %+v, want an overload with abandoned writes", got)
		}
	}}})
}

func TestOutageIsNoOverload(t *testing.T) {
	log := new(logBuffer)
	run(t, []scenario{{"no quorum", near, true, func(c *cluster) {
		op := put(valueSize, c.atLeader())
		load.Open(capacity, time.Second, time.Second, op)
		c.Partition([]int{0}, []int{1}, []int{2})
		if wrong := load.Open(capacity, measured, time.Second, op).Failed().Where(blamesOverload); len(wrong) > 0 {
			c.t.Errorf("got %v, want no error that names an overload", wrong)
		}
		if log.count("overloaded") > 0 {
			c.t.Error("the log names an overload, want none")
		}
	}}}, log.option())
}
