package snapshot

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// node is a state machine with an in-memory log and its Transfers. It does not run raft.
type node struct {
	*Transfers
	dir      string // the root of the stores; empty if they are in memory
	clusters []string
	failures []error

	onCluster error // the result of Config.OnClusterID
}

func rootAt(t testing.TB, dir string) storage.Root {
	t.Helper()
	if dir == "" {
		return storage.NewMemoryRoot()
	}
	root, err := storage.NewDirRoot(dir)
	require.NoError(t, err)
	return root
}

func newNode(t testing.TB, dir string) *node {
	t.Helper()
	n := &node{dir: dir}
	root := rootAt(t, dir)
	store, err := storage.OpenCurrent(root, nil)
	require.NoError(t, err)
	machine, err := statemachine.New(store, statemachine.Config{
		DecodeMembers: func(data []byte) ([]statemachine.Member, error) {
			return []statemachine.Member{{Address: string(data), Voter: true}}, nil
		},
		OnClusterID: func(id []byte) error { n.clusters = append(n.clusters, string(id)); return n.onCluster },
		OnFailure:   func(err error) { n.failures = append(n.failures, err) },
	})
	require.NoError(t, err)
	log, err := raftlog.Open(func() (*raftlog.Stores, error) {
		return raftlog.MemoryStores(), nil
	}, raftlog.Config{Retention: raftlog.Retention{Entries: 1, Bytes: 1 << 30, Grown: 1 << 30}})
	require.NoError(t, err)
	n.Transfers = New(Config{Machine: machine, Log: log, Root: root, ChunkSize: 64, Rate: 1 << 40})
	t.Cleanup(func() {
		require.NoError(t, n.Close())
		require.NoError(t, n.state().Close())
	})
	return n
}

func (n *node) state() *storage.Store { return n.config.Machine.Store() }
func (n *node) applied() uint64       { return n.config.Machine.Applied() }

// apply applies entries, and fails the test on an error.
func (n *node) apply(t testing.TB, entries ...statemachine.Entry) []command.Result {
	t.Helper()
	results, err := n.config.Machine.Apply(entries)
	require.NoError(t, err)
	return results
}

func (n *node) checksum(t testing.TB) [sha256.Size]byte {
	t.Helper()
	v, err := n.state().Snapshot()
	require.NoError(t, err)
	defer v.Release()
	sum, err := v.Checksum(t.Context())
	require.NoError(t, err)
	return sum
}

// restore restores a received state. It waits until the old store has been removed, unless that
// store has open views.
func (n *node) restore(token []byte) error {
	_, err := n.Restore(string(token))
	n.removals.Wait()
	return err
}

// states returns the names of the node's store directories.
func (n *node) states(t testing.TB) []string {
	t.Helper()
	n.removals.Wait()
	return slices.DeleteFunc(names(t, n.dir), func(name string) bool { return name == storage.CurrentFile })
}

// names returns the entries of a directory, or nil if dir is "".
func names(t testing.TB, dir string) (list []string) {
	t.Helper()
	if dir == "" {
		return nil
	}
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, e := range entries {
		list = append(list, e.Name())
	}
	return list
}

// history returns entries of a log in which entry 1 sets the members, entry 2 opens a session, and
// every later entry is a put.
func history(first, last uint64) (entries []statemachine.Entry) {
	for i := first; i <= last; i++ {
		e := statemachine.Entry{Index: i, Term: 1}
		switch i {
		case 1:
			e.Kind, e.Data = statemachine.Membership, []byte("a")
		case 2:
			e.Data = command.EncodeRegister(command.Proof{})
		default:
			e.Data = put(i, fmt.Sprintf("%02d", i))
		}
		entries = append(entries, e)
	}
	return entries
}

// put returns a write command with a sequence number, in the session of entry 2.
func put(number uint64, key string) []byte {
	w := command.EncodeWrite(command.Write{Ops: []command.Op{{Key: []byte(key), Value: []byte("value")}}})
	return command.EncodeWrites(2, command.Proof{}, number, 0, nil, [][]byte{w})
}

// sender returns a node that has applied the history up to last.
func sender(t testing.TB, last uint64) *node {
	t.Helper()
	n := newNode(t, "")
	n.apply(t, history(1, last)...)
	return n
}

// send sends the state of one node to another, and returns the token.
func send(t testing.TB, from, to *node) []byte {
	t.Helper()
	token, sent, received := transfer(t, from, to, func(c net.Conn) net.Conn { return c })
	require.NoError(t, sent)
	require.NoError(t, received)
	return token
}

// transfer sends a state over a connection that damage may wrap.
func transfer(t testing.TB, from, to *node, damage func(net.Conn) net.Conn) (token []byte, sent, received error) {
	t.Helper()
	near, far := net.Pipe()
	near = failFastConn{near, func() { _ = far.SetReadDeadline(time.Now()) }} // fails only if the pipe is closed
	done := make(chan error)
	go func() {
		err := to.Receive(t.Context(), "leader", far)
		_ = far.Close()
		done <- err
	}()
	out, err := from.Open()
	require.NoError(t, err)
	token, sent = out.Send(t.Context(), "follower", damage(near))
	_ = near.Close()
	received = <-done
	require.NoError(t, out.Close())
	return token, sent, received
}

// failFastConn is the sender's end of a pipe, and avoids waiting for timeouts. When the sender
// starts to wait for a reply, the receiver has read everything. If the receiver still waits for
// more, it has received a corrupt length, and failFastConn makes its read fail immediately. Over a
// network that read would fail after StallTimeout.
type failFastConn struct {
	net.Conn
	ended func()
}

func (i failFastConn) Read(b []byte) (int, error) {
	i.ended()
	return i.Conn.Read(b)
}

// corruptingConn is a connection that closes after n bytes or, with flip, corrupts byte n.
type corruptingConn struct {
	net.Conn
	n    int
	flip bool
}

func (s *corruptingConn) Write(b []byte) (int, error) {
	switch {
	case s.n >= len(b):
	case s.flip && s.n >= 0:
		b = bytes.Clone(b)
		b[s.n] ^= 0x10
	case !s.flip:
		n, _ := s.Conn.Write(b[:max(s.n, 0)])
		_ = s.Close()
		return n, io.ErrClosedPipe
	}
	n, err := s.Conn.Write(b)
	s.n -= n
	return n, err
}

type counter struct {
	net.Conn
	n *int
}

func (c counter) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	*c.n += n
	return n, err
}
