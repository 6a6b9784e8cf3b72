package skiff

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/multiformats/go-multiaddr"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// names returns the names in a directory.
func names(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	list := []string{}
	for _, e := range entries {
		list = append(list, e.Name())
	}
	return list
}

// machineAt returns a machine that has applied the agreed entries up to last.
func machineAt(t *testing.T, last uint64) *machine {
	t.Helper()
	m := freshMachine(t)
	m.results(t, history(agreed, 1, last)...)
	t.Cleanup(func() { require.NoError(t, errors.Join(m.snapshots.transfers.Close(), m.Store().Close())) })
	return m
}

// sendTo transfers a snapshot from one machine to another, and returns the token.
func sendTo(t *testing.T, from, to *fsm) io.Reader {
	t.Helper()
	near, far := net.Pipe()
	received := make(chan error)
	go func() { received <- to.snapshots.transfers.Receive(t.Context(), "leader", far) }()
	out, err := from.snapshots.transfers.Open()
	require.NoError(t, err)
	token, err := out.Send(t.Context(), "follower", near)
	require.NoError(t, errors.Join(err, <-received, out.Close(), near.Close(), far.Close()))
	return bytes.NewReader(token)
}

// interruptedRoot simulates a crash right after a new state store has become the current store.
type interruptedRoot struct{ storage.Root }

func (r interruptedRoot) SetCurrent(name string) error {
	return errors.Join(r.Root.SetCurrent(name), errors.New("crash"))
}

// A crash may happen after a received snapshot has become the current state store, but before the
// log was adjusted to it. The next start adjusts the log.
func TestCrashAfterSnapshotRestore(t *testing.T) {
	t.Parallel()
	for _, kind := range []LogStore{LogStoreBolt, LogStoreWAL} {
		for name, logs := range map[string][]*raft.Log{
			"a log that ends before":     history(agreed, 1, 5),
			"a stale log":                slices.Concat(history(agreed, 1, 5), history(stale, 6, 8)),
			"a stale log that ends":      slices.Concat(history(agreed, 1, 5), history(stale, 6, 10)),
			"a stale log that continues": slices.Concat(history(agreed, 1, 5), history(stale, 6, 14)),
			"a log that continues":       history(agreed, 1, 12),
		} {
			t.Run(fmt.Sprintf("%s/%s", name, kind), func(t *testing.T) {
				bubble(t, func(t *testing.T) {
					net := memnet.New()
					f, s := newFollower(t, net, kind), newScripted(t, net, 10)
					if !s.append(t, 5, storage.Position{}, 5, logs...) {
						t.Fatal("the log is refused")
					}
					require.NoError(t, f.fsm.waitApplied(t.Context(), 5))

					crashing := newTestFSM(f.fsm.Machine, interruptedRoot{f.root}, f.log, nil)
					if err := crashing.Restore(io.NopCloser(sendTo(t, s.m.fsm, crashing))); err == nil {
						t.Fatal("Restore succeeded despite the simulated crash")
					}
					current, err := f.root.Current()
					require.NoError(t, err)
					f.restart(t, s)

					if f.fsm.Applied() != 10 {
						t.Fatalf("the applied index is %d, want 10", f.fsm.Applied())
					}
					if got := names(t, filepath.Join(f.dir, "state")); !slices.Equal(got, []string{storage.CurrentFile, current}) {
						t.Errorf("the state directory contains %q, want only %s and %s",
							got, storage.CurrentFile, current)
					}

					if !s.appendAgreed(t, 11, 16) {
						t.Fatal("the entries after the state are refused")
					}
					require.NoError(t, f.fsm.waitApplied(t.Context(), 16))
					f.check(t, 16)
				})
			})
		}
	}
}

// A snapshot is only a marker in the current state store, at the index that raft supplies.
func TestSnapshotIsAMarker(t *testing.T) {
	i := machineAt(t, 7)
	if list, err := i.snapshots.List(); err != nil || len(list) != 0 {
		t.Fatalf("before the first snapshot, List returns %v, %v, want nothing", list, err)
	}

	snap, err := i.Snapshot()
	require.NoError(t, err)
	i.results(t, agreed(8)) // applied during the snapshot
	c := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}
	s, err := i.snapshots.Create(raft.SnapshotVersionMax, 9, 5, c, 3, nil)
	require.NoError(t, err)
	require.NoError(t, snap.Persist(s))
	require.NoError(t, s.Close())
	snap.Release()

	list, err := i.snapshots.List()
	require.NoError(t, err)
	if len(list) != 1 {
		t.Fatalf("List returns %+v, want one snapshot", list)
	}
	if got := list[0]; got.Index != 9 || got.Term != 5 {
		t.Errorf("the snapshot is at index %d of term %d, want 9 of term 5", got.Index, got.Term)
	}
	if got := list[0]; got.ConfigurationIndex != 3 || !reflect.DeepEqual(got.Configuration, c) {
		t.Errorf("the configuration is %+v at index %d, want %+v at 3", got.Configuration, got.ConfigurationIndex, c)
	}
	m, err := i.Store().Marker()
	require.NoError(t, err)
	if m.Applied != 7 {
		t.Errorf("the marker says that %d was applied, want 7", m.Applied)
	}

	if err := snap.Persist(fakeSink{}); err == nil {
		t.Error("Persist accepted a foreign sink")
	}
	_ = i.Store().Close()
	if err := snap.Persist(s); !errors.Is(err, leveldb.ErrClosed) {
		t.Errorf("a snapshot of a closed state: got %v, want ErrClosed", err)
	}
}

type fakeSink struct{ raft.SnapshotSink }

// The metadata of a sent snapshot describes the current state, or the marker if the marker is ahead
// of the state.
func TestSentSnapshotHasItsOwnMetadata(t *testing.T) {
	at := func(index, term uint64) storage.Position { return storage.Position{Index: index, Term: term} }
	for _, test := range []struct {
		name            string
		applied, marker storage.Position
		want            storage.Position
	}{
		{"without a snapshot", at(7, 5), at(0, 0), at(7, 5)},
		{"a snapshot before", at(7, 5), at(5, 1), at(7, 5)},
		{"a snapshot there", at(7, 5), at(7, 5), at(7, 5)},
		{"a snapshot of a no-op after", at(7, 5), at(8, 6), at(8, 6)},
	} {
		i := machineAt(t, 7)
		if test.marker.Index > 0 {
			require.NoError(t, i.Store().Mark(storage.Marker{
				Position: test.marker,
				Applied:  min(test.marker.Index, 7),
			}))
		}

		meta, src, err := i.snapshots.Open("any")
		require.NoError(t, err)
		m := src.(outgoingSnapshot).Marker
		if meta.Index != test.want.Index || meta.Term != test.want.Term || meta.ID != "any" {
			t.Errorf("%s: raft gets the metadata %+v, want the position %+v and the ID 'any'", test.name, meta, test.want)
		}
		if meta.ConfigurationIndex != 1 || len(meta.Configuration.Servers) != 2 {
			t.Errorf("%s: raft gets the configuration %+v at index %d, want 2 servers at index 1",
				test.name, meta.Configuration, meta.ConfigurationIndex)
		}
		if m.Position != test.want || m.Applied != 7 {
			t.Errorf("%s: the follower gets the marker %+v, want the position %+v and Applied = 7", test.name, m, test.want)
		}
		if _, err := src.Read(make([]byte, 1)); err == nil {
			t.Errorf("%s: the state can be read as a stream", test.name)
		}
		require.NoError(t, src.Close())

		to := machineAt(t, 0)
		require.NoError(t, to.Restore(io.NopCloser(sendTo(t, i.fsm, to.fsm))))
		list, err := to.snapshots.List()
		if err != nil || len(list) != 1 {
			t.Errorf("%s: after the restore, List returns %+v, %v, want one snapshot", test.name, list, err)
		} else if list[0].Index != test.want.Index || list[0].Term != test.want.Term {
			t.Errorf("%s: after the restore, the snapshot is %+v, want the position %+v", test.name, list[0], test.want)
		}
		require.NoError(t, disk.CheckContinuity(to.Store(), to.log))
	}
}

// raft passes the token from the leader's request through the store to FSM.Restore.
func TestSnapshotTokenIsUsedOnce(t *testing.T) {
	i := machineAt(t, 7)
	s, err := i.snapshots.Create(raft.SnapshotVersionMax, 9, 5, raft.Configuration{}, 3, nil)
	require.NoError(t, err)
	_, err = io.WriteString(s, "to")
	require.NoError(t, err)
	_, err = io.WriteString(s, "ken")
	require.NoError(t, err)
	if _, err := s.Write(make([]byte, consensus.MaxToken)); err == nil {
		t.Error("the sink accepted more than MaxToken bytes")
	}
	require.NoError(t, s.Close())

	meta, r, err := i.snapshots.Open(s.ID())
	require.NoError(t, err)
	token, err := io.ReadAll(r)
	if string(token) != "token" || err != nil || meta.Size != 5 {
		t.Errorf("got %q, %v, size %d, want 'token' and its size, 5", token, err, meta.Size)
	}
	require.NoError(t, r.Close())

	_, r, err = i.snapshots.Open(s.ID())
	require.NoError(t, err)
	if _, ok := r.(outgoingSnapshot); !ok {
		t.Errorf("the second Open returned a %T, want an outgoingSnapshot", r)
	}
	require.NoError(t, r.Close())

	cancelled, err := i.snapshots.Create(raft.SnapshotVersionMax, 9, 5, raft.Configuration{}, 3, nil)
	require.NoError(t, err)
	_, err = io.WriteString(cancelled, "token")
	require.NoError(t, err)
	require.NoError(t, cancelled.Cancel())
	_, r, err = i.snapshots.Open(cancelled.ID())
	require.NoError(t, err)
	if _, ok := r.(outgoingSnapshot); !ok {
		t.Errorf("Open of a canceled sink returned a %T, want an outgoingSnapshot", r)
	}
	require.NoError(t, r.Close())
}

// A corrupt configuration in the marker is reported as ErrCorrupt. raft itself would panic.
func TestDamagedConfigurationInMarker(t *testing.T) {
	i := machineAt(t, 0)
	require.NoError(t, i.Store().Mark(storage.Marker{
		Index:         1,
		Term:          1,
		Configuration: storage.Configuration{Index: 1, Data: []byte{0xc1}},
	}))
	if _, err := i.snapshots.List(); !errors.Is(err, ErrCorrupt) {
		t.Errorf("List: got %v, want ErrCorrupt", err)
	}
}

// observingTransport reports when an InstallSnapshot request has arrived and the node is waiting
// for its token.
type observingTransport struct {
	Transport
	once    sync.Once
	waiting chan struct{} // closed at that point
}

func (e *observingTransport) Listen(ctx context.Context, a multiaddr.Multiaddr) (net.Listener, error) {
	l, err := e.Transport.Listen(ctx, a)
	return observedListener{l, e}, err
}

type observedListener struct {
	net.Listener
	e *observingTransport
}

func (l observedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return &observedConn{Conn: c, e: l.e}, err
}

type observedConn struct {
	net.Conn
	e       *observingTransport
	install bool // the request has been read
}

func (c *observedConn) Read(b []byte) (int, error) {
	if c.install {
		c.e.once.Do(func() { close(c.e.waiting) })
	}
	n, err := c.Conn.Read(b)
	c.install = c.install || bytes.Contains(b[:n], []byte("SnapshotVersion")) // the encoding has field names
	return n, err
}

// If a leader hangs between an InstallSnapshot request and its token, raft on the follower keeps
// running, and the node can be stopped.
func TestStalledSnapshotTransferEnds(t *testing.T) {
	t.Parallel()
	bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		network := memnet.New()
		e := &observingTransport{Transport: network.Host(realNode), waiting: make(chan struct{})}
		n := startedNode(t, ctx, realNode, Options{
			Dir:              filepath.Join(t.TempDir(), "node"),
			Transport:        e,
			HeartbeatTimeout: 50 * time.Millisecond,
		})
		require.NoError(t, n.WaitReady(ctx))

		leader := newEndpointIn(t, network, scriptedNode, machineAt(t, 0), n.knownClusterID, nil)
		token, later := io.Pipe()
		sent := make(chan error, 1)
		go func() {
			var resp raft.InstallSnapshotResponse
			sent <- leader.transport.NetworkTransport.InstallSnapshot(realNode, realNode, &raft.InstallSnapshotRequest{
				RPCHeader:          header(),
				SnapshotVersion:    raft.SnapshotVersionMax,
				Term:               99,
				LastLogIndex:       50,
				LastLogTerm:        99,
				Size:               32,
				Configuration:      agreed(1).Data,
				ConfigurationIndex: 1,
			}, &resp, token)
		}()

		defer func() {
			leader.network.Disconnect()
			require.NoError(t, later.Close())
			if err := <-sent; err == nil {
				t.Error("the snapshot transfer has succeeded")
			}
			leader.close(t)
		}()
		select {
		case <-e.waiting:
		case <-ctx.Done():
			t.Fatal("the request has not arrived")
		}

		answered := make(chan error, 1)
		go func() { // a request with an old term, to which raft must reply
			answered <- leader.transport.AppendEntries(realNode, realNode,
				&raft.AppendEntriesRequest{RPCHeader: header()}, &raft.AppendEntriesResponse{})
		}()
		select {
		case err := <-answered:
			require.NoError(t, err)
		case <-ctx.Done():
			t.Fatal("raft waits for the leader")
		}

		require.NoError(t, n.DB().WithContext(ctx).Put([]byte("k"), []byte("v"), nil))
		stopped := make(chan error, 1)
		go func() { stopped <- n.Stop(ctx) }()
		select {
		case err := <-stopped:
			require.NoError(t, err)
		case <-ctx.Done():
			t.Error("Stop waits for the leader")
			leader.network.Disconnect()
			<-stopped
		}
	})
}

func TestDefaultTrailingTime(t *testing.T) {
	for name, test := range map[string]struct {
		options Options
		want    time.Duration
	}{
		"a disk":           {options: Options{Dir: "data"}, want: 2 * time.Hour},
		"in memory":        {options: Options{InMemory: true}},
		"a Network":        {options: Options{Dir: "data", Network: new(Network)}},
		"own TrailingLogs": {options: Options{Dir: "data", Storage: Storage{TrailingLogs: 10}}},
		"negative":         {options: Options{Dir: "data", Storage: Storage{TrailingTime: -1}}},
		"own": {
			options: Options{InMemory: true, Storage: Storage{TrailingTime: time.Hour}},
			want:    time.Hour,
		},
	} {
		o := test.options.withDefaults("/ip4/127.0.0.1/tcp/1")
		if got := o.retention().Time; got != test.want {
			t.Errorf("%s: the log keeps %v, want %v", name, got, test.want)
		}
	}
}
