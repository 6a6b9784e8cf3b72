package skiff

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/rpc/flowcontrol"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Snapshot takes a Raft snapshot: it syncs the state store to disk and truncates the log, except
// for the last [Storage.TrailingLogs] entries, and those that a leader keeps for lagging members. It
// copies no data. The node also takes snapshots automatically.
func (n *Node) Snapshot(ctx context.Context) (err error) {
	defer matchContext(ctx, &err)
	ctx, done, err := n.life.Enter(ctx)
	if err != nil {
		return n.wrap("snapshot", nil, err)
	}
	defer done()
	return n.wrapIfError(context.Background(), "snapshot", n.snapshotAndTrim(ctx))
}

// snapshotAndTrim takes a snapshot, and waits for all steps of the truncation, or until ctx is done.
func (n *Node) snapshotAndTrim(ctx context.Context) error {
	if err := n.raft.Snapshot(ctx); err != nil {
		return err
	}

	trimmed := make(chan struct{})
	n.life.Tasks.Go(func() { // a hung disk must not block beyond ctx
		defer close(trimmed)
		n.log.Trim(n.life.Context)
	})
	select {
	case <-trimmed:
		return nil
	case <-ctx.Done():
		return contextError(ctx)
	}
}

// maxOutage is how long a leader keeps log entries for a member that is down. A member that never
// returns must not cost disk space forever.
const maxOutage = time.Hour

// followers implements [raftlog.Retention.Followers].
func (n *Node) followers() raftlog.Followers {
	if !n.raft.IsLeader() {
		return raftlog.Followers{}
	}

	f := raftlog.Followers{
		Term:     n.raft.CurrentTerm(),
		MaxBytes: n.diskSpace.report().BacklogLimit(n.fsm.Store().Size(), descriptors.Plan().LogSegments()),
	}
	for _, s := range n.raft.Servers() {
		if string(s.ID) != n.address && n.raft.Transport.DownFor(s.ID) < maxOutage {
			f.Matches = append(f.Matches, n.raft.Transport.Match.Index(s.ID, f.Term))
		}
	}
	return f
}

// warnOfOutrunTransfer warns that a member will need another snapshot after the one that it is
// receiving, or has just received.
func (n *Node) warnOfOutrunTransfer(member string) {
	if !n.raft.IsLeader() { // the member gets its entries from another log
		return
	}
	n.warn(fmt.Errorf("the leader has dropped log entries that %s still needs, so it will need another transfer; "+
		"write less until it is in sync, free disk space on the leader, or raise --transfer-rate or --trailing-bytes", member),
		"writes outrun a snapshot transfer")
}

// SnapshotTransfer describes a snapshot transfer in progress. The leader sends a snapshot to a
// follower that needs entries which are no longer in the leader's log.
type SnapshotTransfer struct {
	Peer      string `json:"peer"`      // the other node
	Receiving bool   `json:"receiving"` // false: sending
	Index     uint64 `json:"index"`     // the snapshot's last log entry
	Bytes     int64  `json:"bytes"`     // transferred so far
	Total     int64  `json:"total"`     // estimated
}

// snapshotTransfers returns the running transfers, the oldest first.
func (n *Node) snapshotTransfers() []SnapshotTransfer {
	transfers := []SnapshotTransfer{}
	for _, t := range n.snapshots.transfers.InProgress() {
		transfers = append(transfers, SnapshotTransfer(t))
	}
	return transfers
}

// receiveSnapshot handles a snapshot transfer connection that the node's [rpc.Endpoint] has
// accepted. It refuses all senders except the current leader.
func (n *Node) receiveSnapshot(from string, c net.Conn) error {
	if leader := n.leader(); from == "" || from != leader {
		return fmt.Errorf("%w: snapshot from %s, but the leader is %q", ErrPeerRefused, from, leader)
	}

	n.log.Trim(n.life.Context) // the copy may need the space of a former leader's long log
	conn := flowcontrol.Receiver(flowcontrol.WithTimeout(c, snapshot.StallTimeout))
	return n.snapshots.transfers.Receive(n.life.Context, from, conn)
}

// snapshotStore implements raft.SnapshotStore. The state machine is already on disk, so a snapshot
// is only a marker in the state store; see internal/node/snapshot. List returns only the marker of
// the current state. A received snapshot is not listed until it is restored. Its data arrives on a
// separate connection, and raft carries only a token: a short ID of the received data.
type snapshotStore struct {
	machine   *statemachine.Machine
	transfers *snapshot.Transfers
	emit      func(Event)

	mu             sync.Mutex
	receivedTokens map[string][]byte // tokens of received snapshots, by raft's snapshot ID
}

// newSnapshotStore returns the store for the snapshots of c.Machine.
func newSnapshotStore(c snapshot.Config, emit func(Event)) *snapshotStore {
	c.OnProgress = func(t snapshot.Transfer) {
		emit(TransferProgress{Peer: t.Peer, Receiving: t.Receiving, Index: t.Index, Bytes: t.Bytes, Total: t.Total})
	}
	return &snapshotStore{machine: c.Machine, transfers: snapshot.New(c), emit: emit}
}

// markerSnapshot implements raft.FSMSnapshot. It holds no data, only the index that the state store
// had applied when the snapshot was taken.
type markerSnapshot struct {
	store   *storage.Store
	applied uint64
	emit    func(Event)
}

// take returns a snapshot of the current state.
func (s *snapshotStore) take() markerSnapshot {
	return markerSnapshot{store: s.machine.Store(), applied: s.machine.Applied(), emit: s.emit}
}

// Persist syncs the state to disk and writes the marker. Entries may be applied concurrently; the
// marker does not cover them.
func (m markerSnapshot) Persist(to raft.SnapshotSink) error {
	s, ok := to.(*snapshotSink)
	if !ok {
		return fmt.Errorf("cannot persist a snapshot to a sink of type %T", to)
	}

	s.marker.Applied = m.applied
	start := time.Now()
	if err := m.store.Mark(s.marker); err != nil {
		err = fmt.Errorf("no snapshot taken at log index %d: %w", s.marker.Index, err)
		m.emit(Warning{Err: err}) // raft only logs it
		return err
	}
	m.emit(SnapshotTaken{Index: s.marker.Index, Duration: time.Since(start)})
	return nil
}

// Release implements raft.FSMSnapshot; there is nothing to release.
func (markerSnapshot) Release() {}

// snapshotSink implements raft.SnapshotSink. raft uses it in two ways. For a local snapshot,
// Persist stores the marker (index, term and configuration) in the state store, and writes nothing
// to the sink. For a received snapshot, raft writes only its token: a short ID of the data, which
// has arrived on a separate connection.
type snapshotSink struct {
	store  *snapshotStore
	id     string
	marker storage.Marker
	token  bytes.Buffer
}

// Create implements raft.SnapshotStore.
func (s *snapshotStore) Create(
	_ raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	return &snapshotSink{store: s, id: fmt.Sprintf("%d-%d-%s", term, index, rand.Text()), marker: storage.Marker{
		Position:      storage.Position{Index: index, Term: term},
		Configuration: storage.Configuration{Index: configIndex, Data: raft.EncodeConfiguration(c)},
	}}, nil
}

func (s *snapshotSink) ID() string { return s.id }

// Write buffers the token of a received snapshot. It refuses anything larger than a token.
func (s *snapshotSink) Write(b []byte) (int, error) {
	if s.token.Len()+len(b) > consensus.MaxToken {
		return 0, errors.New("raft must carry the token of a snapshot, not data")
	}
	return s.token.Write(b)
}

// Close stores the token of a received snapshot for Open, and drops any earlier token.
func (s *snapshotSink) Close() error {
	if s.token.Len() > 0 {
		s.store.mu.Lock()
		defer s.store.mu.Unlock()
		s.store.receivedTokens = map[string][]byte{s.id: s.token.Bytes()}
	}
	return nil
}

func (s *snapshotSink) Cancel() error { return nil }

// List implements raft.SnapshotStore. It returns at most one snapshot: the marker in the state
// store, which records up to which log entry the state is durable.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	m, err := s.machine.Store().Marker()
	if err != nil || m.Index == 0 { // 0: no snapshot was taken yet
		return nil, err
	}
	meta, err := snapshotMeta(fmt.Sprintf("%d-%d", m.Term, m.Index), m)
	if err != nil {
		return nil, err
	}
	return []*raft.SnapshotMeta{meta}, nil
}

// snapshotMeta converts a snapshot marker of the state store to raft's metadata.
func snapshotMeta(id string, m storage.Marker) (*raft.SnapshotMeta, error) {
	c, err := consensus.DecodeConfiguration(m.Configuration.Data)
	if err != nil {
		return nil, fmt.Errorf("%w: snapshot marker: %w", ErrCorrupt, err)
	}
	return &raft.SnapshotMeta{
		Version:            raft.SnapshotVersionMax,
		ID:                 id,
		Index:              m.Index,
		Term:               m.Term,
		Configuration:      c,
		ConfigurationIndex: m.Configuration.Index,
		Size:               1, // unknown; consensus.Transport sends the size of the token
	}, nil
}

// Open implements raft.SnapshotStore. On a follower that has received a snapshot, it returns the
// snapshot's token. On a leader, it returns the snapshot to send. That is a fresh snapshot with its
// own metadata, not the snapshot that List returned: the newer the snapshot, the fewer log entries
// the follower needs afterwards.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	token, received := s.receivedTokens[id]
	delete(s.receivedTokens, id)
	s.mu.Unlock()
	if received {
		return &raft.SnapshotMeta{ID: id, Size: int64(len(token))}, io.NopCloser(bytes.NewReader(token)), nil
	}

	out, err := s.transfers.Open()
	if err != nil {
		return nil, nil, err
	}
	meta, err := snapshotMeta(id, out.Marker)
	if err != nil {
		return nil, nil, errors.Join(err, out.Close())
	}
	return meta, outgoingSnapshot{out}, nil
}

// outgoingSnapshot is a snapshot to send. It implements consensus.Snapshot.
type outgoingSnapshot struct{ *snapshot.Outgoing }

// Read is not used, because consensus.Transport sends the snapshot by itself.
func (outgoingSnapshot) Read([]byte) (int, error) {
	return 0, errors.New("only skiff's own transport sends a snapshot")
}

// TakeHold implements consensus.Snapshot. It hands over the hold that keeps the log entries after
// the snapshot from being truncated. The caller must release the hold.
func (o outgoingSnapshot) TakeHold() consensus.Hold { return o.Outgoing.TakeHold() }

// restore replaces the state with a received snapshot. r yields only the snapshot's token, the ID
// of data that has already arrived. raft calls restore on its FSM goroutine, while its main
// goroutine waits.
func (s *snapshotStore) restore(r io.Reader) error {
	token, err := io.ReadAll(io.LimitReader(r, consensus.MaxToken+1))
	if err != nil {
		return err
	}
	restored, err := s.transfers.Restore(string(token))
	if err != nil {
		return machineError(err)
	}
	s.emit(SnapshotReceived{Peer: restored.Peer, Index: restored.Index})
	return nil
}
