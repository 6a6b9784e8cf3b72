package consensus

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage/raftlog/logtest"
)

// A member counts as stalled when a write to the log or to the state store exceeds the allowance
// for its size plus twice the longest write so far, within limits.
func TestStallDetection(t *testing.T) {
	for _, test := range []struct {
		name   string
		before time.Duration // duration of an earlier write
		bytes  int
		after  time.Duration // the time after which it counts as stalled
	}{
		{"at first", 0, 0, 2 * time.Second},
		{"it was quick", time.Second / 2, 0, 2 * time.Second},
		{"it was slow", 3 * time.Second, 0, 6 * time.Second},
		{"it has hung", time.Hour, 0, 16 * time.Second},
		{"much to write", 0, 20 << 20, 7 * time.Second}, // 4 MiB per second are allowed,
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for _, written := range []string{"log", "state"} {
					disk := &logtest.Slow{LogStore: raft.NewInmemStore()}
					log := inMemoryLog(t, disk)
					r := &Raft{config: Config{HeartbeatTimeout: 500 * time.Millisecond}, stores: Stores{Log: log}}
					store := log.StoreLogs
					if written == "state" {
						r.stores.Log = inMemoryLog(t, raft.NewInmemStore())
						state := timedState{slowState{disk}, &r.applyWatch}
						store = func(logs []*raft.Log) error { state.ApplyBatch(logs); return nil }
					}
					write := func(index uint64, bytes int) {
						disk.Hold()
						go func() { _ = store([]*raft.Log{{Index: index, Data: make([]byte, bytes)}}) }()
						synctest.Wait()
					}

					write(1, 0)
					time.Sleep(test.before)
					disk.Release(nil)
					synctest.Wait()
					if err := r.stalled(); err != nil {
						t.Errorf("%s, between writes: %v", written, err)
					}

					write(2, test.bytes)
					defer disk.Release(nil)
					time.Sleep(test.after)
					if err := r.stalled(); err != nil {
						t.Errorf("%s, after %v: %v", written, test.after, err)
					}
					time.Sleep(time.Millisecond)
					if r.stalled() == nil {
						t.Errorf("%s, after more than %v it goes on", written, test.after)
					}
				}
			})
		})
	}
}

// slowState is a state machine that writes the entries to a disk.
type slowState struct{ disk *logtest.Slow }

func (s slowState) ApplyBatch(logs []*raft.Log) []any {
	_ = s.disk.StoreLogs(logs)
	return make([]any, len(logs))
}

func (slowState) Apply(*raft.Log) any                 { return nil }
func (slowState) Applied() uint64                     { return 0 }
func (slowState) Snapshot() (raft.FSMSnapshot, error) { return nil, nil }
func (slowState) Restore(io.ReadCloser) error         { return nil }
