package client_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// pausedConn blocks each read until the test allows it.
type pausedConn struct {
	net.Conn
	may <-chan struct{}
}

func (c pausedConn) Read(b []byte) (int, error) {
	<-c.may
	return c.Conn.Read(b)
}

func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// Clients request many large values through gets, snapshots and iterators, and do not read the
// replies. The node buffers only a few replies in memory, and sends all replies once the clients
// read again.
func TestUnreadRepliesAreBounded(t *testing.T) { // not in parallel: it measures the heap
	testmode.OnlyDeep(t)
	const valueSize, room, each = 1 << 20, 16 << 20, 100
	const view = 1

	for name, request := range map[string]func(key []byte) (method byte, payload []byte){
		"get": func(key []byte) (byte, []byte) {
			return protocol.MethodGet, append([]byte{byte(skiff.StaleReads)}, key...)
		},
		"snapshot": func(key []byte) (byte, []byte) {
			return protocol.MethodViewGet, append(binary.BigEndian.AppendUint64(nil, view), key...)
		},
		"iterator": func(key []byte) (byte, []byte) {
			return protocol.MethodScan, clustertest.Marshal(protocol.ScanRequest{View: view, Range: util.Range{Start: key}, MaxBytes: 1})
		},
		"first read": func(key []byte) (byte, []byte) {
			id := rand.Uint64()
			open := append(binary.BigEndian.AppendUint64(nil, id), byte(skiff.StaleReads), protocol.MethodViewGet)
			return protocol.MethodOpenView, append(binary.BigEndian.AppendUint64(open, id), key...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
				defer cancel()

				n, network := clustertest.StartSingleNode(t, ctx, func(o *skiff.Options) { o.ClientMemory = room })
				for i := range 20 {
					require.NoError(t, n.DB().Put(fmt.Append(nil, "k", i), make([]byte, valueSize), nil))
				}

				before := heap()
				read := make(chan struct{})
				var conns []*rpc.Conn
				for range 4 {
					mayRead := make(chan struct{})
					conn := rpc.NewConn(
						pausedConn{clustertest.DialRaw(t, ctx, network, clustertest.SingleNodeAddr), mayRead},
						rpc.MaxRequests,
						errs.ContextError,
					)

					open := make(chan error)
					go func() {
						_, err := conn.Call(ctx, protocol.MethodOpenView,
							protocol.WithDeadline(ctx, append(binary.BigEndian.AppendUint64(nil, view), byte(skiff.StaleReads))))
						open <- err
					}()
					mayRead <- struct{}{} // allows the read of the reply
					require.NoError(t, <-open)
					go func() { <-read; close(mayRead) }()
					conns = append(conns, conn)
				}

				var wg sync.WaitGroup
				for i := range 4 * each {
					wg.Go(func() {
						method, payload := request(clustertest.Name(fmt.Sprint("k", i%20)))
						if _, err := conns[i%4].Call(ctx, method, protocol.WithDeadline(ctx, payload)); err != nil {
							t.Error(err)
						}
					})
				}

				synctest.Wait()
				if growth := heap() - before; growth > 3*room {
					t.Errorf("the heap grew by %d MiB, want at most three times the ClientMemory of %d MiB",
						growth>>20, room>>20)
				}
				if usage := n.Clients.MemoryUsage(); usage < valueSize || usage > room {
					t.Errorf("MemoryUsage() = %d, want between one value and ClientMemory", usage)
				}

				close(read)
				wg.Wait()
				synctest.Wait()
				if usage := n.Clients.MemoryUsage(); usage != 0 {
					t.Errorf("MemoryUsage() = %d, want 0", usage)
				}

				for _, conn := range conns {
					_ = conn.Close()
				}
			})
		})
	}
}

// The nodes on a Network share its ClientMemory. Clients that do not read their replies cannot
// exceed it, no matter how many groups they use. One group gets at most half, so clients of another
// group still get their replies.
func TestGroupsShareClientMemory(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
		defer cancel()
		const valueSize, room = 1 << 20, 64 << 20
		const replies = room / 2 // the rest is for requests
		memory := memnet.New()
		network, err := skiff.NewNetwork("10.0.0.1", skiff.NetworkOptions{
			Transport:    memory.Host("/ip4/10.0.0.1/tcp/9163"),
			ClientMemory: room,
		})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, network.Close()) })

		var nodes []*clustertest.Node
		usage := func() (all int64) {
			for _, n := range nodes {
				all += n.Clients.MemoryUsage()
			}
			return all
		}

		for i := range 5 {
			n := clustertest.StartNode(t, ctx, network.Address(fmt.Sprint("g", i)), skiff.Options{Network: network, InMemory: true})
			require.NoError(t, n.WaitReady(ctx))
			require.NoError(t, n.DB().Put([]byte("large"), make([]byte, valueSize), nil))
			nodes = append(nodes, n)
			if i == 0 {
				continue // group 0 has no greedy clients
			}

			for range 3 {
				never := make(chan struct{})
				conn := rpc.NewConn(pausedConn{clustertest.DialRaw(t, ctx, memory, n.Address()), never}, rpc.MaxRequests, errs.ContextError)
				t.Cleanup(func() { close(never); _ = conn.Close() })
				for range 8 {
					go func() {
						_, _ = conn.Call(ctx, protocol.MethodGet,
							protocol.WithDeadline(ctx, append([]byte{byte(skiff.StaleReads)}, clustertest.Name("large")...)))
					}()
				}
			}

			synctest.Wait()
			if i == 1 {
				if got := usage(); got < valueSize || got > replies/2 {
					t.Errorf("the clients of one group hold %d bytes, want %d to %d: one value to half of the memory for replies",
						got, valueSize, replies/2)
				}
				db, err := skiff.Dial(ctx, []string{nodes[0].Address()}, skiff.DialOptions{Transport: memory.Host("client")})
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, db.Close()) })
				for range 3 {
					begun := time.Now()
					_, err = db.Get([]byte("large"), nil)
					if took := time.Since(begun); err != nil || took > 0 {
						t.Errorf("a client of another group: got %v after %v, want success without a wait", err, took)
					}
				}
			}
		}

		if got := usage(); got > replies {
			t.Errorf("the clients of four groups hold %d bytes, want at most %d, the memory for replies", got, replies)
		}
	})
}

// A client on a slow link can read and write large values without timing out, and small values
// concurrently. Nothing is sent twice.
func TestClientOnSlowLink(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
		defer cancel()
		n, network := clustertest.StartSingleNode(t, ctx, nil)
		db, err := skiff.Dial(ctx, []string{clustertest.SingleNodeAddr}, skiff.DialOptions{Transport: network.Host("client")})
		require.NoError(t, err)
		defer db.Close()
		db = db.WithContext(ctx)

		const size, bandwidth = 8 << 20, 200e3
		network.SetLinks(memnet.Link{Bandwidth: bandwidth, Delay: 50 * time.Millisecond})

		small := func(stop <-chan struct{}) (longest time.Duration) {
			for {
				begun := time.Now()
				if _, err := db.Get([]byte("small"), nil); err != leveldb.ErrNotFound {
					t.Errorf("a small get: got %v, want leveldb.ErrNotFound", err)
				}
				longest = max(longest, time.Since(begun))
				select {
				case <-stop:
					return longest
				case <-time.After(100 * time.Millisecond):
				}
			}
		}

		for _, step := range []struct {
			name string
			do   func() error
		}{
			{"put", func() error { return db.Put([]byte("large"), make([]byte, size), nil) }},
			{"get", func() error { _, err := db.Get([]byte("large"), nil); return err }},
		} {
			done, longest := make(chan struct{}), make(chan time.Duration)
			go func() { longest <- small(done) }()
			begun := time.Now()
			require.NoError(t, step.do())
			took := time.Since(begun)
			close(done)
			if l := <-longest; l > 5*time.Second {
				t.Errorf("%s: a small get took %v meanwhile, want at most 5s", step.name, l)
			}
			if once := size * time.Second / bandwidth; took > once*5/4 {
				t.Errorf("%s took %v, want at most a quarter more than the %v of one transfer", step.name, took, once)
			}
		}

		if got := n.Stats().Writes; got.OK != 1 {
			t.Errorf("the writes are %+v, want one", got)
		}
	})
}

// A node bounds both the number of members and the wait time in a commit level request.
func TestCommitLevelRequestIsBounded(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		n, _ := clustertest.StartSingleNode(t, t.Context(), nil)
		_, err := n.Replica.Reached(t.Context(), commitlevel.Request{
			Members: make([]string, commitlevel.MaxMembers+1),
			Version: 1 << 60,
			Wait:    time.Hour,
		})
		if !errors.Is(err, protocol.ErrMalformed) {
			t.Errorf("too many members: %v, want ErrMalformed", err)
		}

		begun := time.Now()
		if _, err := n.Replica.Reached(t.Context(), commitlevel.Request{Version: 1 << 60, Wait: time.Hour}); err != nil ||
			time.Since(begun) > 2*commitlevel.MaxWait {
			t.Errorf("Reached waited for %v, want at most twice MaxWait: %v", time.Since(begun), err)
		}
	})
}
