package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestThrottleDelay(t *testing.T) {
	const written = 1 << 20
	for _, test := range []struct {
		name    string
		tables  int
		leads   bool
		fastest time.Duration // bounds for the delay after writing 1 MiB
		slowest time.Duration
	}{
		{"few tables", l0SlowdownTrigger - 1, true, 0, 0},
		{"the first table too many", l0SlowdownTrigger, true, time.Second / 32, time.Second / 16},
		{"half of them", (l0SlowdownTrigger+l0StopTrigger)/2 - 1, true, time.Second / 4, time.Second / 2},
		{"just before goleveldb stops writes", l0StopTrigger - 1, true, 4 * time.Second, 4 * time.Second},
		{"more tables", 100, true, 4 * time.Second, 4 * time.Second},
		{"a follower with half of them", (l0SlowdownTrigger+l0StopTrigger)/2 - 1, false, 0, 0},
		{"a follower with one more", (l0SlowdownTrigger + l0StopTrigger) / 2, false, time.Second / 32, time.Second / 16},
		{"a follower just before the stop", l0StopTrigger - 1, false, 4 * time.Second, 4 * time.Second},
	} {
		p := newWriteThrottle(effectiveOptions(nil))
		p.written = written
		if got := p.delay(test.tables, 0, test.leads, time.Minute); got < test.fastest || got > test.slowest {
			t.Errorf("%s: %v for a MiB with %d tables, want %v to %v", test.name, got, test.tables, test.fastest, test.slowest)
		}
		p.written = written
		if got, longest := p.delay(test.tables, 0, test.leads, time.Millisecond), min(test.slowest, time.Millisecond); got != longest {
			t.Errorf("%s: %v with %d tables and a limit of 1ms, want %v", test.name, got, test.tables, longest)
		}
	}
}

// Writes are not delayed while no compaction is due, whatever the user's options are.
func TestThrottleWithCustomOptions(t *testing.T) {
	for _, o := range []*opt.Options{
		{}, {WriteBuffer: 1}, {CompactionL0Trigger: 10}, {WriteL0SlowdownTrigger: 1}, {WriteL0SlowdownTrigger: -1, WriteL0PauseTrigger: 5},
	} {
		p := newWriteThrottle(effectiveOptions(o))
		p.written = 1 << 20
		if got := p.delay(o.GetCompactionL0Trigger()-1, 0, true, time.Second); got != 0 {
			t.Errorf("%+v: %v while no compaction is due, want 0", *o, got)
		}
		p.written = 1 << 20
		if got := p.delay(1000, 0, false, time.Minute); got != 4*time.Second {
			t.Errorf("%+v: %v with a thousand tables, want 4s", *o, got)
		}
	}
}

// Without the corrections in options, each of these settings makes goleveldb stall writes forever.
func TestStalledWritesResume(t *testing.T) {
	defer time.AfterFunc(5*time.Minute, func() { panic("a write hangs") }).Stop()
	for _, o := range []opt.Options{{CompactionL0Trigger: 16}, {CompactionL0Trigger: -1}, {WriteL0PauseTrigger: -1}} {
		o.WriteBuffer = 4 << 10
		s, err := OpenMemory(&o)
		require.NoError(t, err)
		for i := range uint64(100) {
			write(t, s, func(b *Batch) { b.Put(binary.BigEndian.AppendUint64([]byte("k"), i), make([]byte, 1<<10), i) })
		}
		require.NoError(t, s.Close())
	}
}

// slowDisk takes time to write each table. Only goleveldb's background goroutines wait for it.
type slowDisk struct {
	Files
	table time.Duration
}

type slowTable struct {
	storage.Writer
	takes time.Duration
}

func (d slowDisk) Create(fd storage.FileDesc) (storage.Writer, error) {
	w, err := d.Files.Create(fd)
	if err != nil || fd.Type != storage.TypeTable {
		return w, err
	}
	return slowTable{w, d.table}, nil
}

func (w slowTable) Sync() error {
	time.Sleep(w.takes)
	return w.Writer.Sync()
}

// A writer that calls Throttle gets many short delays instead of stalling for a whole compaction of
// level 0, even if that compaction takes much longer than filling the level.
func TestThrottledWriterNeverStalls(t *testing.T) {
	testmode.OnlyFull(t)
	for _, test := range []struct {
		table time.Duration
		leads bool
	}{{1600 * time.Microsecond, true}, {20 * time.Millisecond, true}, {1600 * time.Microsecond, false}} {
		table := test.table
		synctest.Test(t, func(t *testing.T) {
			files, err := NewMemoryRoot().Open("")
			require.NoError(t, err)
			s, err := openFiles(slowDisk{files, table}, "memory", &opt.Options{
				WriteBuffer:            256 << 10,
				CompactionTableSize:    64 << 10,
				Compression:            opt.NoCompression,
				CompactionTotalSize:    64 << 10,
				CompactionL0Trigger:    l0CompactionTrigger,
				WriteL0SlowdownTrigger: l0SlowdownTrigger,
				WriteL0PauseTrigger:    l0StopTrigger,
			})
			require.NoError(t, err)

			var longest time.Duration
			value := bytes.Repeat([]byte("v"), 4<<10)
			for i := range uint64(2560) {
				begun := time.Now()
				write(t, s, func(b *Batch) { b.Put(binary.BigEndian.AppendUint64([]byte("k"), i*0x9e3779b97f4a7c15), value, i) })
				s.Throttle(context.Background(), test.leads, time.Second)
				longest = max(longest, time.Since(begun))
			}
			if longest > 3*max(throttlePause, table) { // a flush writes two tables
				t.Errorf("with %v for each table, a write took %v, want at most %v",
					table, longest, 3*max(throttlePause, table))
			}

			require.NoError(t, s.Close())
			time.Sleep(2 * time.Second) // goleveldb's buffer pool runs for a second after Close
		})
	}
}
