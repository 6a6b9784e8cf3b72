package recovery_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"
	"github.com/syndtr/goleveldb/leveldb/filter"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Acknowledged writes survive restarts under write load, both rolling and of all nodes at once.
func TestRestartKeepsAcknowledgedWrites(t *testing.T) {
	t.Parallel()
	for _, mode := range clustertest.StoreModes[:2] {
		t.Run(mode.Name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, mode.Change)
				var acknowledged sync.Map // key to value
				write := func(round int, interrupt func()) {
					var writers sync.WaitGroup
					var written atomic.Int64
					enough := make(chan struct{})

					for i := range c.Nodes {
						db := c.Node(i).DB()
						writers.Go(func() {
							for n := 0; ; n++ {
								key, value := fmt.Sprintf("%d-%d-%d", round, i, n), fmt.Sprint(n)
								if err := db.Put([]byte(key), []byte(value), nil); err != nil {
									return // the node was stopped
								}
								acknowledged.Store(key, value)
								if written.Add(1) == 20 {
									close(enough)
								}
								time.Sleep(time.Millisecond)
							}
						})
					}

					select {
					case <-enough:
					case <-clustertest.Context(t).Done():
						t.Error("timed out, want 20 acknowledged writes")
					}

					interrupt()
					writers.Wait()
				}

				check := func() {
					t.Helper()
					for i := range c.Nodes {
						snap, err := c.Node(i).DB().GetSnapshot()
						require.NoError(t, err)
						acknowledged.Range(func(key, value any) bool {
							if v, err := snap.Get([]byte(key.(string)), nil); err != nil || string(v) != value.(string) {
								t.Errorf("node %d: %s is %q, %v, and %q was acknowledged", i, key, v, err, value)
							}
							return true
						})
						snap.Release()
					}
					c.WantSameState()
				}

				write(0, func() {
					for i := range c.Nodes {
						c.StopAbruptly(i)
					}
				})
				for i := range c.Nodes {
					c.Start(i)
				}
				check()

				write(1, func() {
					for i := range c.Nodes {
						c.StopAbruptly(i)
						c.Start(i)
					}
				})
				check()
			})
		})
	}
}

// A data directory belongs to one address and one log store, and can be used by one node at a time.
func TestDataDirectoryMismatch(t *testing.T) {
	t.Parallel()
	c := clustertest.Prepare(t, 1, nil)
	dir := filepath.Join(c.Dir, "0")
	value := func() string { c.Start(0); return c.Put(0, "k") }()

	t.Run("in use", func(t *testing.T) {
		defer c.Within(t)()
		other := startNode(t, c, c.Addrs[0], skiff.Options{Dir: dir})
		if !errors.Is(other, skiff.ErrInUse) || !strings.Contains(other.Error(), fmt.Sprint(os.Getpid())) {
			t.Errorf("%v, want ErrInUse and by whom", other)
		}
		c.WantEverywhere("k", value)
	})

	c.StopAbruptly(0)

	t.Run("address", func(t *testing.T) {
		err := startNode(t, c, "/ip4/10.0.0.9/tcp/9490", skiff.Options{Dir: dir})
		if !errors.Is(err, skiff.ErrMismatch) || !strings.Contains(err.Error(), c.Addrs[0]) {
			t.Errorf("%v, want ErrMismatch and whose it is", err)
		}
	})

	t.Run("log store", func(t *testing.T) {
		err := startNode(t, c, c.Addrs[0], skiff.Options{Dir: dir, LogStore: skiff.LogStoreBolt})
		if !errors.Is(err, skiff.ErrMismatch) || !strings.Contains(err.Error(), "wal") {
			t.Errorf("%v, want ErrMismatch and what it has", err)
		}
	})

	t.Run("something else's", func(t *testing.T) {
		foreign := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(foreign, "thesis.tex"), []byte("Abstract"), 0o600))
		err := startNode(t, c, c.Addrs[0], skiff.Options{Dir: foreign})
		if !errors.Is(err, skiff.ErrMismatch) || !strings.Contains(err.Error(), "thesis.tex") {
			t.Errorf("%v, want ErrMismatch and what is in the way", err)
		}
	})

	t.Run("format", func(t *testing.T) {
		file := filepath.Join(dir, "skiff.json")
		before, err := os.ReadFile(file)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(file, identityOfFormat(t, 1), 0o600))
		if err := startNode(t, c, c.Addrs[0], skiff.Options{Dir: dir}); !errors.Is(err, skiff.ErrMismatch) ||
			!strings.Contains(err.Error(), "format") {
			t.Errorf("%v, want ErrMismatch for the format", err)
		}

		require.NoError(t, os.WriteFile(file, []byte("{}"), 0o600))
		if err := startNode(t, c, c.Addrs[0], skiff.Options{Dir: dir}); !errors.Is(err, skiff.ErrCorrupt) ||
			!strings.Contains(err.Error(), file) {
			t.Errorf("%v, want ErrCorrupt and the file", err)
		}
		require.NoError(t, os.WriteFile(file, before, 0o600))
	})

	// The data is unharmed.
	c.Start(0)
	c.WantEverywhere("k", value)
}

// startNode starts a node and returns its error. The start must fail.
func startNode(t *testing.T, c *clustertest.Cluster, addr string, o skiff.Options) error {
	t.Helper()
	o.Transport = c.Net.Host(addr)
	n, err := skiff.New(addr, o)
	require.NoError(t, err)
	if err = n.Start(clustertest.Context(t)); err == nil {
		t.Error("Start succeeded, want an error")
	}
	if stopErr := n.Stop(clustertest.Context(t)); stopErr != nil {
		t.Errorf("stop after a failed start: %v", stopErr)
	}
	return err
}

// identityOfFormat returns a skiff.json with the given format version.
func identityOfFormat(t *testing.T, format int) []byte {
	identity := fmt.Appendf(nil, `{"format":%d,"something":"new"}`, format)
	data, err := json.Marshal(map[string]any{
		"identity": json.RawMessage(identity),
		"crc32c":   fmt.Sprintf("%08x", crc32.Checksum(identity, crc32.MakeTable(crc32.Castagnoli))),
	})
	require.NoError(t, err)
	return data
}

// stuckTransport is a transport whose Listen blocks until the test releases it.
type stuckTransport struct {
	skiff.Transport
	listening chan struct{} // closed when Listen is called
	release   chan struct{}
}

func (s stuckTransport) Listen(ctx context.Context, a multiaddr.Multiaddr) (net.Listener, error) {
	close(s.listening)
	<-s.release
	return s.Transport.Listen(context.WithoutCancel(ctx), a)
}

// A failed Start leaves no files, locks or ports open.
func TestFailedStartLeavesNothingOpen(t *testing.T) {
	t.Parallel()
	for _, mode := range clustertest.StoreModes[:2] {
		t.Run(mode.Name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 1, mode.Change)
				c.Start(0)
				value := c.Put(0, "k")
				c.StopAbruptly(0)

				// The port is in use.
				addr, err := multiaddr.NewMultiaddr(c.Addrs[0])
				require.NoError(t, err)
				l, err := c.Net.Host(c.Addrs[0]).Listen(t.Context(), addr)
				require.NoError(t, err)
				if err := c.NewNode(0).Start(clustertest.Context(t)); !errors.Is(err, syscall.EADDRINUSE) {
					t.Errorf("%v, want an address in use", err)
				}
				require.NoError(t, l.Close())

				// CURRENT names no directory.
				current := filepath.Join(c.Dir, "0", "state", "CURRENT")
				name, err := os.ReadFile(current)
				require.NoError(t, err)
				require.NoError(t, os.WriteFile(current, []byte("../../etc"), 0o600))
				if err := c.NewNode(0).Start(clustertest.Context(t)); !errors.Is(err, skiff.ErrCorrupt) ||
					!strings.Contains(err.Error(), current) {
					t.Errorf("%v, want ErrCorrupt and the file", err)
				}
				require.NoError(t, os.WriteFile(current, name, 0o600))

				// The context is canceled before Start, and then again while Start is in Listen.
				ended, cancel := context.WithCancel(context.Background())
				cancel()
				if err := c.NewNode(0).Start(ended); !errors.Is(err, context.Canceled) {
					t.Errorf("%v, want the context's error", err)
				}

				stuck := stuckTransport{c.Net.Host(c.Addrs[0]), make(chan struct{}), make(chan struct{})}
				c.ChangeNode = func(_ int, o *skiff.Options) { o.Transport = stuck }
				n := c.NewNode(0)
				c.ChangeNode = nil
				ctx, cancel := context.WithCancel(context.Background())
				started := make(chan error, 1)
				go func() { started <- n.Start(ctx) }()
				<-stuck.listening

				// During Start, the node can be neither stopped nor started again.
				if err := n.Stop(clustertest.Context(t)); err == nil || !strings.Contains(err.Error(), "Start has not returned") {
					t.Errorf("Stop during Start: got %v, want an error with 'Start has not returned'", err)
				}
				if err := n.Start(clustertest.Context(t)); err == nil {
					t.Error("Start during Start has returned nil")
				}
				if err := n.DB().Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrNotRunning) {
					t.Errorf("Put during Start: got %v, want ErrNotRunning", err)
				}

				cancel()
				close(stuck.release)
				if err := <-started; !errors.Is(err, context.Canceled) {
					t.Errorf("%v, want the context's error", err)
				}

				// Afterwards a node can use the directory and the address.
				c.Start(0)
				c.WantEverywhere("k", value)
			})
		})
	}
}

// A node can be started and stopped once. When Stop returns, to any of its callers, everything is
// closed.
func TestNodeLifecycle(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 1, nil)
		unused := c.NewNode(0)
		for range 2 {
			if err := unused.Stop(clustertest.Context(t)); err != nil {
				t.Errorf("Stop before Start: %v", err)
			}
		}
		if err := unused.Start(clustertest.Context(t)); err == nil {
			t.Error("a stopped node was started")
		}

		n := c.Start(0)
		if err := n.Start(clustertest.Context(t)); err == nil {
			t.Error("a node was started twice")
		}
		value := c.Put(0, "k")

		var stops sync.WaitGroup
		var one sync.Mutex
		for range 4 {
			stops.Go(func() {
				if err := n.Stop(clustertest.Context(t)); err != nil {
					t.Errorf("one of several calls of Stop: %v", err)
				}
				one.Lock()
				defer one.Unlock()
				again := c.NewNode(0)
				if err := again.Start(clustertest.Context(t)); err != nil {
					t.Errorf("after Stop: %v", err)
				}
				if err := again.Stop(clustertest.Context(t)); err != nil {
					t.Errorf("stop: %v", err)
				}
			})
		}
		stops.Wait()

		if err := n.Start(clustertest.Context(t)); err == nil {
			t.Error("a stopped node was started again")
		}
		if s := n.Stats(); s.State != skiff.StateStopped || s.Address != c.Addrs[0] {
			t.Errorf("after Stop: got state %s and address %q, want stopped and %q", s.State, s.Address, c.Addrs[0])
		}

		c.Start(0)
		c.WantEverywhere("k", value)
	})
}

// messages counts log messages by text.
type messages struct {
	slog.Handler
	mu    *sync.Mutex
	count map[string]int
}

func (m messages) Handle(_ context.Context, r slog.Record) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.count[r.Message]++
	return nil
}

func (m messages) Enabled(context.Context, slog.Level) bool { return true }
func (m messages) WithAttrs([]slog.Attr) slog.Handler       { return m }
func (m messages) WithGroup(string) slog.Handler            { return m }

func (m messages) of(text string) (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for message, count := range m.count {
		if strings.Contains(message, text) {
			n += count
		}
	}
	return n
}

// A stopping leader transfers its leadership, so the new leader is elected in the next term without
// an election timeout. After a kill, the followers must wait for the timeout.
func TestStopTransfersLeadership(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		log := messages{slog.DiscardHandler, new(sync.Mutex), map[string]int{}}
		const timeout = "heartbeat timeout reached"
		c := clustertest.New(t, 3, func(o *skiff.Options) {
			o.HeartbeatTimeout = time.Second // prevents other elections on a busy machine
			o.Logger = slog.New(log)
		})
		leader := c.WaitLeader()
		c.WantEverywhere("k", c.Put(leader, "k"))
		term, timeouts := c.Node(leader).Term(), log.of(timeout)

		c.Stop(leader)
		follower := (leader + 1) % 3
		value := c.Put(follower, "k")

		if now := c.Node(follower).Term(); now != term+1 {
			t.Errorf("the leadership transfer changed the term from %d to %d, want one more", term, now)
		}
		if log.of(timeout) != timeouts {
			t.Error("a follower timed out although leadership was transferred")
		}

		c.Start(leader)
		c.WantEverywhere("k", value)
		leader = c.WaitLeader()
		timeouts = log.of(timeout)
		c.StopAbruptly(leader)
		c.Put((leader+1)%3, "k")
		if log.of(timeout) == timeouts {
			t.Error("no follower timed out after a kill, so this test proves nothing")
		}
	})
}

// countingFilter is a filter that counts the tables for which goleveldb uses it.
type countingFilter struct {
	filter.Filter
	tables *atomic.Int64
}

func (f countingFilter) NewGenerator() filter.FilterGenerator {
	f.tables.Add(1)
	return f.Filter.NewGenerator()
}

// StateOptions apply to the state store, also after a restart and after a snapshot transfer.
func TestStateOptionsAreUsed(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var tables [3]atomic.Int64
		c := clustertest.Prepare(t, 3, clustertest.ManualSnapshots)
		c.ChangeNode = func(i int, o *skiff.Options) {
			o.StateOptions = &opt.Options{Filter: countingFilter{filter.NewBloomFilter(10), &tables[i]}}
		}

		used := func(i int, when string) {
			t.Helper()
			before := tables[i].Load()
			require.NoError(t, c.Node(i).ReadConsensus(clustertest.Context(t)))
			require.NoError(t, c.Node(i).DB().CompactRange(util.Range{}))
			if tables[i].Load() == before {
				t.Errorf("%s, node %d does not use the filter that it was given", when, i)
			}
		}

		c.StartAll()
		c.Stop(2)
		c.Wipe(2)
		c.Put(0, "k")
		used(0, "at first")

		c.Snapshot(0, 1)
		c.Start(2)
		c.Put(2, "k")
		used(2, "after a snapshot transfer")

		c.StopAbruptly(0)
		c.Start(0)
		c.Put(0, "k")
		used(0, "after a restart")
	})
}
