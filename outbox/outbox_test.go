package outbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// place is a machine with an outbox, a simulated disk, and a connection to the cluster that can be
// down.
type place struct {
	t       testing.TB
	disk    *simdisk.Disk
	cluster *skifftest.Cluster
	node    int // the node that it connects to
	offline atomic.Bool
}

var errOffline = errors.New("the line is down")

func newPlace(t testing.TB, c *skifftest.Cluster) *place {
	return &place{t: t, disk: simdisk.New(1), cluster: c}
}

func (p *place) files() (storage.Files, error) {
	volume, err := p.disk.Open("outbox", "bolt")
	if err != nil {
		return nil, err
	}

	root, err := volume.State()
	var files storage.Files
	if err == nil {
		files, err = root.Open("events")
	}
	if err == nil {
		err = root.SetCurrent("events") // makes the name durable, as storage.DirFiles does
	}
	if err != nil {
		return nil, errors.Join(err, volume.Close())
	}
	return closing{files, volume}, nil
}

// closing wraps files so that Close also closes their volume.
type closing struct {
	storage.Files
	volume interface{ Close() error }
}

func (c closing) Close() error { return errors.Join(c.Files.Close(), c.volume.Close()) }

func (p *place) connect(context.Context) (*skiff.DB, error) {
	if p.offline.Load() {
		return nil, errOffline
	}

	members := p.cluster.Members()
	if node := p.cluster.Node(members[p.node%len(members)]); node != nil {
		return node.DB(), nil
	}
	return nil, errOffline
}

func (p *place) open(o Options) *Outbox {
	p.t.Helper()
	b, err := open("here", p.files, p.connect, o)
	require.NoError(p.t, err)
	return b
}

// clone runs a copy of b's current state on another machine, with the same part and sequence
// numbers.
func (p *place) clone(b *Outbox, other *place) *Outbox {
	p.t.Helper()
	other.disk.PutBack(p.disk.Copy())
	same := other.open(Options{})

	same.spool.mu.Lock()
	defer same.spool.mu.Unlock()
	same.spool.parts = slices.Clone(b.spool.parts)
	return same
}

func put(t testing.TB, b *Outbox, events ...string) (keys [][]byte) {
	t.Helper()
	for _, e := range events {
		key, err := b.Put(t.Context(), []byte(e))
		require.NoError(t, err)
		keys = append(keys, key)
	}
	return keys
}

func flushed(t testing.TB, b *Outbox) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	require.NoError(t, b.Flush(ctx))
}

func closed(t testing.TB, b *Outbox) {
	t.Helper()
	if err := b.Close(); err != nil {
		t.Error(err)
	}
}

// arrived returns the events in the cluster, in the order of their keys.
func arrived(t testing.TB, db *skiff.DB, prefix string) string {
	t.Helper()
	var all []string
	it := db.NewIterator(util.BytesPrefix([]byte(prefix)), nil)
	defer it.Release()
	for it.Next() {
		all = append(all, string(it.Value()))
	}
	if err := it.Error(); err != nil {
		t.Error(err)
	}
	return strings.Join(all, " ")
}

func bubble(t *testing.T, test func(t *testing.T, c *skifftest.Cluster)) {
	t.Helper()
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) { test(t, skifftest.New(t, 1)) })
}

// Events are accepted while offline. They arrive later in order, under the keys that Put returned.
func TestEventsArriveInOrder(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		prefix := []byte("till/")
		b := p.open(Options{Prefix: prefix})
		clear(prefix) // the caller may reuse it

		begun := time.Now()
		keys := put(t, b, "a", "b", "c")
		if s := b.Status(); s.Pending != 3 || s.Bytes != 3 || s.Oldest.Before(begun) {
			t.Errorf("the status is %+v, want 3 recent pending events of 3 bytes in all", s)
		}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := b.Flush(ctx); !errors.Is(err, errOffline) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("flush: got %v, want errOffline and DeadlineExceeded", err)
		}

		closed(t, b)
		b = p.open(Options{Prefix: []byte("till/")})
		keys = append(keys, put(t, b, "d")...)
		p.offline.Store(false)
		flushed(t, b)

		if got := arrived(t, c.Client(), "till/"); got != "a b c d" || !slices.IsSortedFunc(keys, bytes.Compare) {
			t.Errorf("got events %s with keys %q, want a b c d in key order", got, keys)
		}
		if value, err := c.Client().Get(keys[3], nil); err != nil || string(value) != "d" {
			t.Errorf("the last event is %s, %v, want 'd'", value, err)
		}
		between := Between([]byte("till/"), begun, time.Now().Add(time.Second))
		if bytes.Compare(keys[0], between.Start) < 0 || bytes.Compare(keys[3], between.Limit) >= 0 {
			t.Errorf("%q is not between %q", keys, between)
		}

		all, err := List(t.Context(), c.Client())
		if err != nil || len(all) != 1 {
			t.Errorf("the outboxes are %+v, %v, want one", all, err)
		} else if string(all[0].Prefix) != "till/" || all[0].Pending != 0 {
			t.Errorf("the outbox is %+v, want till/, with nothing pending", all[0])
		}

		closed(t, b)
		if _, err := b.Put(t.Context(), nil); !errors.Is(err, ErrClosed) {
			t.Errorf("put after close: got %v, want ErrClosed", err)
		}
	})
}

// A directory can be copied and rolled back. No event is lost or delivered twice, even if a reader
// has deleted it.
func TestCopiedAndRolledBack(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		b := p.open(Options{})
		keys := put(t, b, "a", "b")
		closed(t, b)
		older := p.disk.Copy()
		other := newPlace(t, c)
		other.disk.PutBack(older)

		p.offline.Store(false)
		b = p.open(Options{})
		put(t, b, "c")
		flushed(t, b)
		require.NoError(t, c.Client().Delete(keys[0], nil))
		closed(t, b)

		p.disk.PutBack(older)
		time.Sleep(time.Microsecond) // keys are ordered by time
		b = p.open(Options{})
		put(t, b, "d")
		time.Sleep(time.Microsecond)
		copied := other.open(Options{})
		put(t, copied, "e")
		flushed(t, b)
		flushed(t, copied)

		if got := arrived(t, c.Client(), ""); got != "b c d e" {
			t.Errorf("got events %s, want 'b c d e'", got)
		}
		closed(t, b)
		closed(t, copied)
	})
}

// A running machine is cloned, and both machines continue. Neither loses an event.
func TestCloneOfARunningMachine(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		b := p.open(Options{})
		put(t, b, "a")
		flushed(t, b)
		p.offline.Store(true)
		clone := newPlace(t, c)
		same := p.clone(b, clone)

		put(t, b, "b", "c")
		time.Sleep(time.Microsecond) // the clocks of two machines never return the same nanoseconds
		put(t, same, "x", "y", "z")
		flushed(t, same)
		p.offline.Store(false)
		flushed(t, b)

		got := strings.Fields(arrived(t, c.Client(), ""))
		slices.Sort(got)
		if fmt.Sprint(got) != "[a b c x y z]" {
			t.Errorf("got events %s, want '[a b c x y z]'", got)
		}

		closed(t, b)
		closed(t, same)
	})
}

// The clock is set back after the outbox has reported all earlier events as delivered. No later
// event gets a timestamp before that report.
func TestClockGoesBack(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		b := p.open(Options{})
		defer closed(t, b)
		setClock := func(ahead time.Duration) {
			b.spool.mu.Lock()
			defer b.spool.mu.Unlock()
			b.spool.now = func() time.Time { return time.Now().Add(ahead) }
		}
		until := func() time.Time {
			t.Helper()
			time.Sleep(2 * reportEvery)
			all, err := List(t.Context(), c.Client())
			if err != nil || len(all) != 1 {
				t.Fatalf("the outboxes are %+v, %v, want exactly 1", all, err)
			}
			return all[0].Until
		}

		setClock(time.Hour)
		complete := until()
		if complete.Before(time.Now().Add(time.Hour / 2)) {
			t.Fatalf("got watermark %v, want at least 30 minutes ahead", complete)
		}

		setClock(0)
		if key := put(t, b, "a")[0]; bytes.Compare(key, Between(nil, complete, complete).Start) < 0 {
			t.Errorf("the new key %s is before the watermark %v", key, complete)
		}
		if next := until(); next.Before(complete) {
			t.Errorf("the watermark moved back to %v from %v", next, complete)
		}
	})
}

// Directories that are in use or have other data are refused, and stay as they are.
func TestOtherDirectories(t *testing.T) {
	t.Parallel()
	nobody := func(ctx context.Context) (*skiff.DB, error) { return nil, errOffline }
	refused := func(dir string, want error) {
		t.Helper()
		if b, err := Open(dir, nobody, Options{}); !errors.Is(err, want) {
			t.Errorf("%v, want %v", err, want)
			if err == nil {
				closed(t, b)
			}
		}
	}

	dir := t.TempDir()
	b, err := Open(dir, nobody, Options{})
	require.NoError(t, err)
	refused(dir, skiff.ErrInUse)
	closed(t, b)

	node := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(node, "skiff.json"), nil, 0o600))
	refused(node, skiff.ErrMismatch)

	other := t.TempDir()
	db, err := leveldb.OpenFile(other, nil)
	require.NoError(t, err)
	require.NoError(t, errors.Join(db.Put([]byte("k"), nil, nil), db.Close()))
	refused(other, skiff.ErrMismatch)
}

// An outbox without write permission for its prefix reports that, and logs it once.
func TestDenied(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"till": {Write: clustertest.Prefixes("sales/")}})
		till := newPlace(t, nil)
		var log bytes.Buffer
		open := func(prefix string) *Outbox {
			connect := func(context.Context) (*skiff.DB, error) { return c.Node(0).DB().As("till"), nil }
			b, err := open("here", till.files, connect, Options{
				Prefix: []byte(prefix),
				Logger: slog.New(slog.NewTextHandler(&log, nil)),
			})
			require.NoError(t, err)
			return b
		}

		b := open("sales/")
		put(t, b, "a")
		flushed(t, b)
		closed(t, b)

		b = open("prices/")
		put(t, b, "b")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := b.Flush(ctx); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("flush: got %v, want ErrDenied", err)
		}
		closed(t, b)

		if strings.Count(log.String(), "\n") != 1 {
			t.Errorf("want one log line, got:\n%s", &log)
		}
	})
}

// The status reports an unresponsive cluster long before the attempt times out.
func TestClusterDoesNotAnswer(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		b, err := open("here", newPlace(t, c).files, func(ctx context.Context) (*skiff.DB, error) {
			return skiff.Dial(ctx, []string{c.Address(0)}, skiff.DialOptions{Transport: c.Transport("till")})
		}, Options{})
		require.NoError(t, err)
		defer closed(t, b)

		put(t, b, "a")
		flushed(t, b)
		time.Sleep(30 * time.Second)
		if s := b.Status(); s.Trouble != nil {
			t.Errorf("without events: the trouble is %v, want none", s.Trouble)
		}

		c.Kill(0)
		put(t, b, "b")
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		if err := b.Flush(ctx); b.Status().Trouble == nil || !strings.Contains(err.Error(), "has not answered") {
			t.Errorf("without the cluster: %+v, %v, want trouble, and an error with 'has not answered'",
				b.Status(), err)
		}

		c.Restart(0)
		flushed(t, b)
		if s := b.Status(); s.Trouble != nil {
			t.Errorf("afterwards: the trouble is %v, want none", s.Trouble)
		}
	})
}

// The cluster refuses an event because it is too large, or because a mirror owns the keys. That
// event and all later events stay pending, the status gives the reason, and nothing is skipped.
func TestRefusedEvent(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.MaxValueSize = 1000 }))
		for prefix, refusal := range map[string]struct {
			event string
			want  error
		}{
			"large/": {strings.Repeat("x", 2000), skiff.ErrTooLarge},
			"owned/": {"x", skiff.ErrReadOnly},
		} {
			owners := c.Client().Owners()
			require.NoError(t, owners.Put([]byte("owned/"), []byte("a mirror"), nil))
			p := newPlace(t, c)
			p.offline.Store(true)
			b := p.open(Options{Prefix: []byte(prefix)})
			put(t, b, "before", refusal.event, "after")
			p.offline.Store(false)

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if err := b.Flush(ctx); !errors.Is(err, refusal.want) {
				t.Errorf("%s flush: got %v, want %v", prefix, err, refusal.want)
			}
			cancel()
			if s := b.Status(); !errors.Is(s.Trouble, refusal.want) ||
				strings.Contains(arrived(t, c.Client(), prefix), "after") {
				t.Errorf("%s: got status %+v, want the refusal, and no later events delivered", prefix, s)
			}

			if prefix == "owned/" {
				require.NoError(t, owners.Delete([]byte("owned/"), nil))
				flushed(t, b)
				if got := arrived(t, c.Client(), prefix); got != "before x after" {
					t.Errorf("got events %s, want 'before x after'", got)
				}
			}
			closed(t, b)
		}
	})
}

// After cloning, each machine delivers all its own events, however many the other machine has
// delivered.
func TestCloneWithManyEvents(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		b := p.open(Options{})
		put(t, b, "a")
		flushed(t, b)
		p.offline.Store(true)
		clone := newPlace(t, c)
		clone.offline.Store(true)
		same := p.clone(b, clone)

		large := strings.Repeat("-", 400<<10) // at most two fit into a batch
		for i := range 4 {
			put(t, b, fmt.Sprint("b", i, large))
		}
		time.Sleep(time.Microsecond)
		for i := range 6 {
			put(t, same, fmt.Sprint("x", i, large))
		}

		p.offline.Store(false)
		flushed(t, b)
		clone.offline.Store(false)
		flushed(t, same)

		var got []string
		for event := range strings.FieldsSeq(arrived(t, c.Client(), "")) {
			got = append(got, event[:min(2, len(event))])
		}
		if fmt.Sprint(got) != "[a b0 b1 b2 b3 x0 x1 x2 x3 x4 x5]" {
			t.Errorf("got events %s, want '[a b0 b1 b2 b3 x0 x1 x2 x3 x4 x5]'", got)
		}

		closed(t, b)
		closed(t, same)
	})
}

// Events that are missing on disk are counted as lost, and do not block later events.
func TestMissingEvents(t *testing.T) {
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		p := newPlace(t, c)
		p.offline.Store(true)
		b := p.open(Options{})
		defer closed(t, b)
		put(t, b, "a", "b")

		var lost leveldb.Batch
		lost.Delete(numberedKey(eventPrefix, 1))
		lost.Delete(numberedKey(eventPrefix, 2))
		require.NoError(t, b.spool.withDB(func(db *leveldb.DB) error { return db.Write(&lost, nil) }))

		p.offline.Store(false)
		flushed(t, b)
		put(t, b, "c")
		flushed(t, b)
		if s, got := b.Status(), arrived(t, c.Client(), ""); s.Lost != 2 || s.Pending != 0 || s.Bytes != 0 || got != "c" {
			t.Errorf("got %+v and events %s, want 2 lost, none pending, and 'c'", s, got)
		}
	})
}

// A backlog is delivered as background writes.
func TestBacklogIsLowPriority(t *testing.T) {
	testmode.OnlyFull(t)
	bubble(t, func(t *testing.T, c *skifftest.Cluster) {
		const write, batches = 10 * time.Millisecond, 20
		c.SlowDisk(0, write)
		p := newPlace(t, c)

		deliver := func() time.Duration {
			p.offline.Store(true)
			b := p.open(Options{})
			for range batches {
				put(t, b, strings.Repeat("x", 600<<10))
			}
			closed(t, b)
			time.Sleep(time.Second) // let the clock pass the timestamps, which were incremented to be unique
			p.offline.Store(false)

			begun := time.Now()
			b = p.open(Options{})
			flushed(t, b)
			d := time.Since(begun)
			closed(t, b)
			return d
		}

		alone := deliver()

		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			for ctx.Err() == nil {
				_ = c.Client().WithContext(ctx).Put([]byte("other"), nil, nil)
			}
		}()

		if d := deliver(); d < batches*5*write {
			t.Errorf("the delivery took %v beside other writes and %v alone, want it throttled", d, alone)
		}

		cancel()
		<-ended
		time.Sleep(2 * time.Second) // goleveldb's pool of buffers lives for a second after Close
	})
}
