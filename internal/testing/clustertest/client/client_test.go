package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"
	"go.uber.org/goleak"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const deadAddr = "/ip4/10.0.0.99/tcp/9490"

// TestDialUsesAWorkingNode passes three bad addresses and a good address. The bad addresses have no
// listener, are partitioned, and belong to another service.
func TestDialUsesAWorkingNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		const foreign = "/ip4/10.0.0.98/tcp/80"
		serveForeign(t, c.Net, foreign, answerHTTP)
		c.Net.Cut("client", c.Addrs[0])
		o := clustertest.ClientOptions(c)
		o.RPCTimeout = 100 * time.Millisecond
		db, err := skiff.Dial(clustertest.Context(t), []string{deadAddr, c.Addrs[0], foreign, c.Addrs[1]}, o)
		require.NoError(t, err)
		defer db.Close()
		clustertest.MustPut(t, db, "k", "v")
		clustertest.WantValue(t, c.Node(2).DB(), "k", "v")
	})
}

// TestClientFailover passes one address; the client learns the others.
func TestClientFailover(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		db := clustertest.DialFrom(t, c, c.Addrs[c.Follower()])

		written := 0
		write := func() {
			t.Helper()
			clustertest.MustPut(t, db, fmt.Sprint(written), "v")
			written++
			for i := range written {
				clustertest.WantValue(t, db, fmt.Sprint(i), "v")
			}
		}

		write()
		for name, victim := range map[string]func() int{
			"the node that it talks to": func() int { return c.ServedBy(db) },
			"the leader":                c.WaitLeader,
		} {
			for range 2 {
				i := victim()
				c.StopAbruptly(i)
				t.Logf("killed %s, node %d", name, i)
				write()
				c.Start(i)
				write()
			}
		}
	})
}

// A client that only writes is connected only to the leader. It still finds the other members after
// all members are replaced within seconds.
func TestClientSurvivesReplacementOfAllMembers(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		db, leader := clustertest.Dial(c), c.WaitLeader()
		for range 10 { // until the client is connected only to the leader
			clustertest.MustPut(t, db, "k", "v")
			time.Sleep(time.Second)
		}

		for range 3 {
			c.Join(leader, c.Add(clustertest.Standby))
		}
		require.NoError(t, c.Node(leader).TransferLeadership(clustertest.Context(t), c.Addrs[3]))
		clustertest.MustPut(t, db, "k", "v")

		for old := range 3 {
			c.Leave(3, old)
			c.Stop(old)
		}

		clustertest.MustPut(t, db, "k", "v")

		c.StopAbruptly(c.WaitLeader())
		clustertest.MustPut(t, db, "k", "v")
	})
}

// All nodes lose their data and bootstrap a new cluster. A client of the old cluster must refuse
// the new cluster. Otherwise its keys would appear deleted, and its writes would go to the wrong
// database.
func TestClientOfFormerCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, early := range map[string]bool{"a client": false, "a client from before the founding": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.Prepare(t, 3, nil)
				c.Start(0)
				if !early {
					c.Start(1)
					c.Start(2)
					c.WaitReady()
				}
				db := clustertest.DialFrom(t, c, c.Addrs[0])
				restricted := db.As("") // uses separate connections
				if early {
					c.Start(1)
					c.Start(2)
				}

				clustertest.MustPut(t, db, "k", "v")
				time.Sleep(2 * time.Second)

				watched := make(chan error, 1)
				go func() {
					for _, err := range db.Watch(clustertest.Context(t), nil) {
						if err != nil {
							watched <- err
						}
					}
				}()
				synctest.Wait()

				for i := range c.Nodes {
					c.StopAbruptly(i)
				}
				for i := range c.Nodes {
					c.Wipe(i)
					c.Start(i)
				}

				write := new(leveldb.Batch)
				write.Put([]byte("k"), []byte("new"))
				for op, do := range map[string]func(db *skiff.DB) error{
					"Get": func(db *skiff.DB) error { _, err := db.Get([]byte("k"), nil); return err },
					"stale Get": func(db *skiff.DB) error {
						_, err := db.WithConsistency(skiff.StaleReads).Get([]byte("k"), nil)
						return err
					},
					"Put": func(db *skiff.DB) error { return db.Put([]byte("k"), nil, nil) },
					"WriteIf": func(db *skiff.DB) error {
						_, err := db.WriteIf(clustertest.Context(t), write, skiff.IfAbsent([]byte("k")))
						return err
					},
					"GetSnapshot": func(db *skiff.DB) error { _, err := db.GetSnapshot(); return err },
					"Update": func(db *skiff.DB) error {
						return db.Update(clustertest.Context(t), func(tx *skiff.Tx) error { return tx.Put([]byte("k"), nil) })
					},
					"Cluster.Join": func(db *skiff.DB) error { return db.Cluster().Join(clustertest.Context(t), deadAddr) },
				} {
					for _, db := range []*skiff.DB{db, restricted} {
						if err := do(db); !errors.Is(err, skiff.ErrPeerRefused) || !strings.Contains(err.Error(), "open a new client") {
							t.Errorf("%s: got %v, want ErrPeerRefused with 'open a new client'", op, err)
						}
					}
				}

				if err := <-watched; !errors.Is(err, skiff.ErrPeerRefused) {
					t.Errorf("Watch: got %v, want ErrPeerRefused", err)
				}

				c.WaitReady()
				if _, err := clustertest.DialFrom(t, c, c.Addrs[0]).Get([]byte("k"), nil); err != leveldb.ErrNotFound {
					t.Errorf("a new client: got %v, want leveldb.ErrNotFound", err)
				}
			})
		})
	}
}

// TestRemoteIteratorReadsOneSnapshot iterates over several megabytes in both directions, while all
// keys are overwritten continuously.
func TestRemoteIteratorReadsOneSnapshot(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const keys, rounds = 3000, 8
		c := clustertest.New(t, 1, clustertest.InMemory)
		db := clustertest.DialFrom(t, c, c.Addrs...)

		overwrite := func(round int) error {
			var b leveldb.Batch
			value := bytes.Repeat([]byte{byte(round)}, 1000)
			for k := range keys {
				b.Put(fmt.Appendf(nil, "%06d", k), value)
			}
			return c.Node(0).DB().Write(&b, nil)
		}

		require.NoError(t, overwrite(0))
		forward, backward := db.NewIterator(nil, nil), db.NewIterator(nil, nil)
		defer forward.Release()
		defer backward.Release()

		var wg sync.WaitGroup
		wg.Go(func() {
			for round := range rounds {
				if err := overwrite(round + 1); err != nil {
					t.Error(err)
				}
			}
		})
		defer wg.Wait()

		for n := range keys {
			wantStep(t, forward.Next(), forward, n)
		}
		if forward.Next() || forward.Error() != nil {
			t.Errorf("past the end: got %q, %v, want no key and no error", forward.Key(), forward.Error())
		}

		for n := range keys {
			wantStep(t, backward.Prev() || n == 0 && backward.Last(), backward, keys-1-n)
		}
		if backward.Prev() || backward.Error() != nil {
			t.Errorf("before the beginning: got %q, %v, want no key and no error", backward.Key(), backward.Error())
		}

		for _, n := range []int{2999, 0, 1500, 17} {
			wantStep(t, forward.Seek(fmt.Appendf(nil, "%06d", n)), forward, n)
			if n > 0 {
				wantStep(t, forward.Prev(), forward, n-1)
				wantStep(t, forward.Next(), forward, n)
			}
		}
	})
}

func wantStep(t *testing.T, moved bool, it iterator.Iterator, n int) {
	t.Helper()
	key, value := fmt.Sprintf("%06d", n), make([]byte, 1000)
	if !moved || string(it.Key()) != key || !bytes.Equal(it.Value(), value) {
		t.Fatalf("moved: %v, to %q = %.10q… , %v; want %s with the first value", moved, it.Key(), it.Value(), it.Error(), key)
	}
}

// TestViewLost kills the node that holds a client's read views. The views fail with ErrViewLost,
// and new views open on another node.
func TestViewLost(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		db := clustertest.DialFrom(t, c, c.Addrs...)
		for k := range 5 {
			clustertest.MustPut(t, db, fmt.Sprint(k), strings.Repeat("v", 10_000)) // more than an iterator fetches at once
		}

		snapshot, err := db.GetSnapshot()
		require.NoError(t, err)
		defer snapshot.Release()
		tr := clustertest.MustOpen(t, db)
		clustertest.MustPut(t, tr, "k", "v")
		it := db.NewIterator(nil, nil)
		defer it.Release()
		if !it.First() {
			t.Fatal(it.Error())
		}
		node := c.ServedBy(db)
		c.StopAbruptly(node)

		for it.Next() {
		}
		clustertest.WantKinds(t, it.Error(), c.Addrs[node], skiff.ErrViewLost)
		if it.Valid() {
			t.Errorf("the iterator is still valid, at %q", it.Key())
		}
		if it.Key() != nil || it.Value() != nil {
			t.Errorf("the failed iterator has the key %q and a value of %d bytes, want nil for both", it.Key(), len(it.Value()))
		}
		if it.First() {
			t.Errorf("First moved the failed iterator to %q, want false", it.Key())
		}

		_, getErr := snapshot.Get([]byte("0"), nil)
		_, hasErr := snapshot.Has([]byte("0"), nil)
		_, trErr := tr.Get([]byte("0"), nil)
		second := snapshot.NewIterator(nil, nil)
		defer second.Release()
		second.Last()
		for call, err := range map[string]error{
			"Get": getErr, "Has": hasErr, "NewIterator": second.Error(), "in a transaction": trErr,
		} {
			if !errors.Is(err, skiff.ErrViewLost) {
				t.Errorf("%s: got %v, want ErrViewLost", call, err)
			}
		}

		if pairs := clustertest.KeysOf(t, db, nil); len(pairs) != 5 {
			t.Errorf("a new iterator shows %d keys, want 5", len(pairs))
		}
	})
}

// TestDialOfAnotherService dials other services. Dial soon returns an error with the reason.
func TestDialOfAnotherService(t *testing.T) {
	t.Parallel()
	for i, foreign := range []struct {
		name   string
		answer func(net.Conn)
		want   error
	}{
		{"nothing", nil, skiff.ErrUnreachable},
		{"a web server", answerHTTP, skiff.ErrPeerRefused},
		{"another protocol version", answerNewVersion, skiff.ErrPeerRefused},
		{"another cluster's node", refuse, skiff.ErrPeerRefused},
		{"something silent", stayQuiet, skiff.ErrUnreachable},
		{"something that hangs up", hangUp, skiff.ErrUnreachable},
		{"half an answer", answerHalf, skiff.ErrUnreachable},
		{"a handshake and then nonsense", shakeHandsAndBabble, skiff.ErrUnreachable},
		{"a handshake and then silence", shakeHandsAndWait, skiff.ErrUnreachable},
	} {
		t.Run(foreign.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network, address := memnet.New(), fmt.Sprintf("/ip4/10.0.1.%d/tcp/80", i)
				if foreign.answer != nil {
					serveForeign(t, network, address, foreign.answer)
				}
				_, err := skiff.Dial(clustertest.Context(t), []string{address}, skiff.DialOptions{
					Transport:      network.Host("client"),
					RPCTimeout:     50 * time.Millisecond,
					RequestTimeout: 50 * time.Millisecond,
				})
				if !errors.Is(err, foreign.want) || !strings.Contains(err.Error(), address) {
					t.Errorf("got %v, want %v with the address %s", err, foreign.want, address)
				}
			})
		})
	}
}

// serveForeign runs another service at an address.
func serveForeign(t *testing.T, network *memnet.Network, address string, answer func(net.Conn)) {
	t.Helper()
	l, err := network.Host(address).Listen(clustertest.Context(t), multiaddr.StringCast(address))
	require.NoError(t, err)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer c.Close()
				answer(c)
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close() // never fails
		wg.Wait()
	})
}

// Replies of other services. Errors do not matter, because the client may have disconnected.

func answerHTTP(c net.Conn) {
	_, _ = c.Read(make([]byte, 1024))
	_, _ = io.WriteString(c, "HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
}

func answerNewVersion(c net.Conn) {
	_, _ = c.Read(make([]byte, 1024))
	_, _ = io.WriteString(c, "skiff\x63 and whatever version 99 says")
}

func refuse(c net.Conn) {
	_, _ = c.Read(make([]byte, 1024))
	_ = wire.WritePrefaceReply(c, wire.PrefaceReply{Refused: wire.RefusedCluster, Message: "another one"})
}

func stayQuiet(c net.Conn) { _, _ = io.Copy(io.Discard, c) }

func hangUp(net.Conn) {}

func answerHalf(c net.Conn) {
	_, _ = c.Read(make([]byte, 1024))
	_, _ = io.WriteString(c, "skiff\x03")
}

func shakeHands(c net.Conn) {
	_, _ = wire.ReadPreface(c)
	_ = wire.WritePrefaceReply(c, wire.PrefaceReply{})
}

func shakeHandsAndBabble(c net.Conn) {
	shakeHands(c)
	_, _ = c.Write(bytes.Repeat([]byte("babble"), 100))
}

func shakeHandsAndWait(c net.Conn) {
	shakeHands(c)
	stayQuiet(c)
}

// TestLimitOfOpenViews exceeds the limit of 1024 views per client.
func TestLimitOfOpenViews(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		db := clustertest.DialFrom(t, c, c.Addrs...)
		clustertest.MustPut(t, db, "k", "v")

		var snapshots []*skiff.Snapshot
		for range 1024 {
			s, err := db.GetSnapshot()
			require.NoError(t, err)
			snapshots = append(snapshots, s)
		}

		_, err := db.GetSnapshot()
		clustertest.WantKinds(t, err, c.Addrs[0])
		it := db.NewIterator(nil, nil)
		for _, err := range []error{err, it.Error()} {
			if err == nil || !strings.Contains(err.Error(), "1024 snapshots and iterators") {
				t.Errorf("got %v, which does not name the limit", err)
			}
		}
		it.Release()

		other := clustertest.DialFrom(t, c, c.Addrs...) // the limit is per client
		clustertest.WantPairs(t, other, nil, "k=v")
		clustertest.WantValue(t, snapshots[1023], "k", "v")

		for _, s := range snapshots[:512] {
			s.Release()
		}
		for n := 0; n < 512; { // Release is asynchronous, so poll
			s, err := db.WithContext(clustertest.Context(t)).GetSnapshot()
			if err == nil {
				s.Release()
				n++
				continue
			}
			if !strings.Contains(err.Error(), "1024") {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
	})
}

// TestClientClose closes a client with open iterators and snapshots. Pending calls return
// ErrClosed, and no goroutine leaks.
func TestClientClose(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		synctest.Wait() // let the node's short-lived goroutines exit
		before := goleak.IgnoreCurrent()
		db, err := skiff.Dial(clustertest.Context(t), c.Addrs, clustertest.ClientOptions(c))
		require.NoError(t, err)
		clustertest.MustPut(t, db, "k", "v")
		snapshot, err := db.GetSnapshot()
		require.NoError(t, err)
		it := db.NewIterator(&util.Range{}, nil)
		it.First()
		tr := clustertest.MustOpen(t, db)

		c.Net.Partition([]string{"client", c.Addrs[0]})
		results := make(chan error, 2)
		go func() { _, err := db.Get([]byte("k"), nil); results <- err }()
		go func() { results <- db.Put([]byte("k"), nil, nil) }()

		require.NoError(t, db.Close())
		for range 2 {
			if err := <-results; !errors.Is(err, leveldb.ErrClosed) {
				t.Errorf("a call in flight: got %v, want leveldb.ErrClosed", err)
			}
		}
		if _, err := snapshot.Get([]byte("k"), nil); err != leveldb.ErrClosed {
			t.Errorf("snapshot: got %v, want leveldb.ErrClosed", err)
		}

		snapshot.Release()
		it.Release()
		tr.Discard()
		c.Net.Heal()
		goleak.VerifyNone(t, before)
	})
}

// TestDialIsCanceled cancels Dial through its context. No goroutine leaks.
func TestDialIsCanceled(t *testing.T) {
	before := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, before) })
	network := memnet.New()
	ctx, cancel := context.WithCancel(context.Background())
	serveForeign(t, network, deadAddr, func(c net.Conn) {
		cancel()
		stayQuiet(c)
	})
	_, err := skiff.Dial(ctx, []string{deadAddr}, skiff.DialOptions{Transport: network.Host("client"), RPCTimeout: time.Hour})
	if !errors.Is(err, context.Canceled) || !errors.Is(err, skiff.ErrUnreachable) {
		t.Errorf("got %v, want context.Canceled and ErrUnreachable", err)
	}
}
