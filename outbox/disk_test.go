package outbox

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// A full outbox, or a full disk, refuses new events and keeps the stored events.
func TestFull(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		b := p.open(Options{MaxBytes: 203, MaxEvent: 2})
		put(t, b, "ab")

		if _, err := b.Put(t.Context(), []byte("cd")); !errors.Is(err, ErrFull) {
			t.Errorf("a full outbox: got %v, want ErrFull", err)
		}
		if _, err := b.Put(t.Context(), []byte("efg")); !errors.Is(err, ErrTooLarge) {
			t.Errorf("a large event: got %v, want ErrTooLarge", err)
		}
		if keys, err := b.PutAll(t.Context(), []byte("j"), []byte("kl"), nil); len(keys) != 1 ||
			!errors.Is(err, ErrFull) {
			t.Errorf("several events: got %q, %v, want one key and ErrFull", keys, err)
		}

		p.offline.Store(false)
		flushed(t, b)
		if keys, err := b.PutAll(t.Context(), []byte("m"), []byte("nop"), nil); len(keys) != 1 ||
			!errors.Is(err, ErrTooLarge) {
			t.Errorf("several events, and one is large: got %q, %v, want one key and ErrTooLarge", keys, err)
		}

		p.disk.Fill()
		if keys, err := b.PutAll(t.Context(), []byte("q"), []byte("r")); len(keys) != 0 || err == nil {
			t.Errorf("several events on a full disk: got %q, %v, want no keys and an error", keys, err)
		}
		if _, err := b.Put(t.Context(), []byte("h")); err == nil || errors.Is(err, ErrFull) {
			t.Errorf("a full disk: got %v, want an error other than ErrFull", err)
		}

		p.disk.Free()
		put(t, b, "i")
		p.offline.Store(false)
		flushed(t, b)
		if got := arrived(t, c.Client(), ""); got != "ab j m i" {
			t.Errorf("got events %s, want 'ab j m i'", got)
		}

		closed(t, b)
	})
}

// Put leaves a reserve of disk space, which the delivery needs.
func TestKeepsDiskReserve(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		b := p.open(Options{})
		room := int64(diskReserve)
		b.spool.freeSpace = func(string) (int64, bool) { return room, true }
		put(t, b, "a")

		room--
		if _, err := b.Put(t.Context(), []byte("b")); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("a disk that is almost full: got %v, want syscall.ENOSPC", err)
		}
		flushed(t, b)

		room++
		put(t, b, "c")
		flushed(t, b)
		if got := arrived(t, c.Client(), ""); got != "a c" {
			t.Errorf("got events %s, want 'a c'", got)
		}
		closed(t, b)
	})
}

// The disk space of delivered events is reclaimed.
func TestReclaimsDiskSpace(t *testing.T) {
	testmode.OnlyFull(t)
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		b := p.open(Options{})
		random := rand.NewChaCha8([32]byte{})
		for range 20 {
			event := make([]byte, 1<<20)
			_, _ = random.Read(event) // it never fails
			put(t, b, string(event))
		}

		flushed(t, b)
		closed(t, b)

		b = p.open(Options{})
		sizes, err := b.spool.db.SizeOf([]util.Range{{Limit: []byte{0xff}}})
		if err != nil || sizes.Sum() > minCompactBytes {
			t.Errorf("the tables have %d bytes, %v, want at most %d", sizes.Sum(), err, minCompactBytes)
		}

		closed(t, b)
		// a goleveldb goroutine exits a second after Close, and the fake clock stops with the test
		time.Sleep(2 * time.Second)
	})
}

// The machine crashes at each of its disk writes, while it puts and delivers events. Each
// acknowledged event arrives exactly once, in order. An event whose Put was interrupted may arrive.
func TestCrashes(t *testing.T) {
	testmode.OnlyFull(t)
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		seed := rand.Uint64()
		t.Logf("seed %d", seed)
		rnd := rand.New(rand.NewPCG(seed, 0))

		var all []string // in the order of the Puts
		unsure := map[string]bool{}
		opened := 0
		for n := 0; n < 1000; {
			p.offline.Store(rnd.IntN(3) == 0)
			p.disk.CrashAfter(1 + rnd.IntN(150))
			opened++
			running := true // until the crash, after which the process does not open the directory again
			b, err := open("here", func() (storage.Files, error) {
				if !running {
					return nil, simdisk.ErrCrashed
				}
				running = false
				return p.files()
			}, p.connect, Options{})
			if err != nil && !errors.Is(err, simdisk.ErrCrashed) {
				t.Fatalf("opening %d: got %v, want success or the crash", opened, err)
			}

			for err == nil {
				event := fmt.Sprintf("%05d", n)
				n++
				_, err = b.Put(t.Context(), []byte(event))
				all = append(all, event)
				unsure[event] = err != nil
				time.Sleep(time.Duration(rnd.IntN(2000)) * time.Microsecond)
			}
			if b != nil {
				_ = b.Close() // the disk has crashed
			}
		}

		p.offline.Store(false)
		b := p.open(Options{})
		flushed(t, b)

		got := strings.Fields(arrived(t, c.Client(), ""))
		t.Logf("opened %d times", opened)
		for _, event := range all {
			if len(got) > 0 && got[0] == event {
				got = got[1:]
			} else if !unsure[event] {
				t.Fatalf("%s is missing; the next one is %.60s", event, got)
			}
		}
		if len(got) > 0 {
			t.Errorf("duplicate or reordered events: %s", got)
		}

		closed(t, b)
	})
}

// If the outbox's disk is unmounted, the outbox does not continue in the empty directory: its
// acknowledged events are on the other disk.
func TestAnotherDisk(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		empty := p.disk.Copy()
		b := p.open(Options{})
		put(t, b, "a", "b")

		first := p.disk.Copy()
		p.disk.PutBack(empty)
		for range 2 {
			if _, err := b.Put(t.Context(), []byte("c")); err == nil {
				t.Error("Put succeeded on a different disk, want an error")
			}
		}
		if b.Pending() != 2 {
			t.Errorf("got %d pending events, want 2", b.Pending())
		}

		p.disk.PutBack(first)
		p.offline.Store(false)
		put(t, b, "d")
		flushed(t, b)
		if got := arrived(t, c.Client(), ""); got != "a b d" {
			t.Errorf("got events %s, want 'a b d'", got)
		}
		closed(t, b)
	})
}

// An event whose Put has returned an error does not arrive, also after a restart.
func TestFailedPut(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		b := p.open(Options{})
		put(t, b, "a")

		p.disk.Fail(simdisk.Sync, syscall.EIO)
		if _, err := b.Put(t.Context(), []byte("b")); !errors.Is(err, syscall.EIO) {
			t.Errorf("a failing disk: got %v, want syscall.EIO", err)
		}

		p.disk.Fail(simdisk.Sync, nil)
		closed(t, b)

		p.offline.Store(false)
		b = p.open(Options{})
		put(t, b, "b")
		flushed(t, b)

		if got := arrived(t, c.Client(), ""); got != "a b" {
			t.Errorf("got events %s, want 'a b'", got)
		}
		closed(t, b)
	})
}

// A Put that is canceled while another event is being written does not store its event, and the
// caller may reuse the buffer.
func TestCanceledPut(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		b := p.open(Options{})
		p.disk.Slow(time.Minute)
		first := make(chan error)
		go func() {
			_, err := b.Put(context.Background(), []byte("first"))
			first <- err
		}()
		time.Sleep(time.Second)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		buffer := []byte("one")
		if _, err := b.Put(ctx, buffer); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a slow disk: got %v, want context.DeadlineExceeded", err)
		}

		copy(buffer, "two")
		p.disk.Slow(0)
		require.NoError(t, <-first)
		put(t, b, string(buffer))
		flushed(t, b)

		if got := arrived(t, c.Client(), ""); got != "first two" {
			t.Errorf("got events %s, want 'first two'", got)
		}
		closed(t, b)
	})
}

// After a power loss, removed events can reappear on disk, and the outbox's metadata about them can
// be lost. The outbox continues with that disk, and delivers no event twice, even if a reader has
// deleted it.
func TestDeliveredEventsReappear(t *testing.T) {
	testmode.OnlyFull(t)
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		for n := range 12 {
			for seed := range uint64(4) {
				p := newPlace(t, c)
				p.disk = simdisk.New(seed)
				p.offline.Store(true)
				b := p.open(Options{})
				keys := put(t, b, "a", "b")
				closed(t, b)

				b = p.open(Options{})
				p.disk.CrashAfter(1 + n)
				p.offline.Store(false)
				flushed(t, b)
				time.Sleep(time.Minute) // lets the outbox finish the previous part
				p.disk.CrashAfter(0)
				closed(t, b)
				for _, key := range keys {
					require.NoError(t, c.Client().Delete(key, nil))
				}

				b = p.open(Options{})
				keys = put(t, b, "c")
				flushed(t, b)
				closed(t, b)

				if got := arrived(t, c.Client(), ""); got != "c" {
					t.Fatalf("after a crash at operation %d with seed %d, the cluster has %s, want 'c'", 1+n, seed, got)
				}
				require.NoError(t, c.Client().Delete(keys[0], nil))
			}
		}
	})
}

// The removal of delivered events can succeed although the disk returns an error. The events must
// then not count as pending.
func TestRemovalWithAnError(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		b := p.open(Options{})
		defer closed(t, b)
		put(t, b, "a", "b")

		var removal leveldb.Batch
		removal.Delete(numberedKey(eventPrefix, 1))
		removal.Delete(numberedKey(eventPrefix, 2))
		removal.Put(droppedKey, encodeCounters(counters{Last: 2, Count: 2, Bytes: 2}))
		if err := b.spool.withDB(func(db *leveldb.DB) error {
			return errors.Join(db.Write(&removal, nil), syscall.EIO)
		}); !errors.Is(err, syscall.EIO) {
			t.Fatalf("got %v, want EIO", err)
		}

		p.offline.Store(false)
		flushed(t, b)
		if s := b.Status(); s.Pending != 0 || s.Bytes != 0 {
			t.Errorf("the status is %+v, want nothing pending", s)
		}
	})
}

// An outbox whose disk fails during its creation can be opened later.
func TestDiskFailsDuringCreation(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		for failed, n := true, 1; failed; n++ {
			p := newPlace(t, c)
			p.disk.CrashAfter(n)
			b, err := open("here", p.files, p.connect, Options{})
			if failed = err != nil; failed {
				b = p.open(Options{})
			}
			closed(t, b)
		}
	})
}
