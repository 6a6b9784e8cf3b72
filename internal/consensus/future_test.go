package consensus

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// fatalLog terminates the goroutine that writes to it, once armed.
type fatalLog struct {
	raft.LogStore
	armed atomic.Bool
}

func (l *fatalLog) StoreLogs(logs []*raft.Log) error {
	if l.armed.Load() {
		runtime.Goexit()
	}
	return l.LogStore.StoreLogs(logs)
}

// Without raft's main goroutine, nothing resolves the queued futures. The bubble also fails the test
// if a goroutine keeps waiting for one.
func TestMuteEndsOpenCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fatalLog{LogStore: raft.NewInmemStore()}
		r, _ := startAloneOn(t, inMemoryLog(t, log))
		log.armed.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		propose := func() error { _, err := r.Propose(ctx, raft.Log{Data: []byte("x")}); return err }
		var calls sync.WaitGroup
		for i, call := range []func() error{propose, propose, func() error { return r.Barrier(ctx) }} {
			calls.Go(func() {
				if err := call(); !errors.Is(err, errs.ErrNoLeader) || errors.As(err, new(*NotProposedError)) {
					t.Errorf("call %d: %v; want a lost leadership, and an unknown outcome", i, err)
				}
			})
			synctest.Wait()
		}
		r.Mute()
		calls.Wait()
	})
}
