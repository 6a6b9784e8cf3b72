package skiff

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/clock"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/admin"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/flowcontrol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// newRaft creates the node's Raft instance. startRaft starts it.
func (n *Node) newRaft() *consensus.Raft {
	o := n.options
	return consensus.New(n.life.Context, consensus.Config{
		Self: n.address,
		Node: raftNode{n},

		Timeout:          o.RPCTimeout,
		HeartbeatTimeout: o.HeartbeatTimeout,
		ElectionTimeout:  o.ElectionTimeout,
		LeaderLease:      o.LeaderLease,
		RetryWait:        o.ownRetries().Wait,

		MaxAppendEntries:  o.MaxAppendEntries,
		SnapshotInterval:  o.SnapshotInterval,
		SnapshotThreshold: o.SnapshotThreshold,

		Logger: n.logger,
		Cause:  contextError,
	})
}

// startRaft creates the components that need the open log and state store, and starts Raft.
func (n *Node) startRaft(ctx context.Context) error {
	n.clusterClock = clock.New(n.wallClock)
	n.replica = n.newReplica()
	n.database.Parts = database.Parts{State: n.fsm.Machine, Log: n.log, Peers: n.peers, Replica: n.replica}
	n.admin = n.newAdmin(admin.ActiveFrom(ctx))

	err := n.raft.Start(consensus.Stores{
		Network: raftNetwork{
			network:           n.network,
			onProgress:        n.raft.Progressed,
			onOtherCluster:    n.member.SuspectSuccessor,
			timeout:           n.options.RPCTimeout,
			idleTimeout:       n.raftIdleTimeout(),
			maxHeartbeatDelay: n.maxHeartbeatDelay(),
		},
		Log:       n.log,
		State:     n.fsm,
		Snapshots: n.snapshots,
	})
	if failure := n.life.Failure(); err != nil && failure != nil {
		return fmt.Errorf("%w: %w", err, failure)
	}
	return err
}

// maxHeartbeatDelay returns how long bulk data may delay heartbeats on the same network link. It is
// a small part of the leader lease, which the heartbeats renew.
func (n *Node) maxHeartbeatDelay() time.Duration { return n.options.LeaderLease / 8 }

// newAdmin creates the component that executes membership and leadership changes.
func (n *Node) newAdmin(active func() bool) *admin.Leader {
	o := n.options
	return admin.New(admin.Config{
		Address:  n.address,
		Region:   o.Region,
		Zone:     o.Zone,
		InMemory: o.InMemory,

		HeartbeatTimeout: o.HeartbeatTimeout,
		ElectionTimeout:  o.ElectionTimeout,
		RPCTimeout:       o.RPCTimeout,
		Pause:            o.ownRetries().Pause,

		Life:    n.life,
		Raft:    n.raft,
		Replica: n.replica,
		Peers:   n.peers,
		State:   n.fsm,
		Logger:  n.logger,

		ClusterID:  n.knownClusterID,
		Progress:   n.member.RollbackDetector.ProgressOf,
		Warn:       n.warn,
		Hello:      n.helloNow,
		CheckLevel: n.refuseOutdated,

		OnNoSuccessor: n.endWeakeningToLeave,

		Policy:      n.placementPolicy,
		OnPlacement: n.reportPlacement,
		Vetoes:      n.vetoesHandover,
		Active:      active,
		Flooded:     n.replica.Flooded,

		PendingVoters:       n.pendingVoters,
		UpdatePendingVoters: n.updatePendingVoters,
	})
}

// vetoesHandover implements [admin.Pace.Veto].
func (n *Node) vetoesHandover() bool {
	space := n.diskSpace.report()
	return n.weakness.Active() || space.Free < space.Reserve
}

// initCluster proposes the initial feature level and a random ID for a new cluster.
func (n *Node) initCluster(ctx context.Context) error {
	members := n.memberList()
	majority := len(members)/2 + 1
	if err := n.raiseLevel(ctx, members, majority); err != nil {
		return err
	}

	clusterID := make([]byte, 16)
	rand.Read(clusterID) // never fails, see its documentation
	_, err := n.replica.Propose(ctx, command.EncodeInit(clusterID))
	return err
}

// raftNode implements consensus.Node, the callbacks from the Raft layer to the node.
type raftNode struct{ n *Node }

func (r raftNode) Permit(request any) error { return r.n.permitRaftRequest(request) }

// MayCampaign returns an error if the node should not start an election, because it is weakened:
// by [Node.Weaken], or after stepping aside. The node campaigns anyway if the cluster stays without
// a leader; see weakenedElectionDelay and steppedAsideElectionDelay.
func (r raftNode) MayCampaign() error {
	return r.n.weakness.Check(r.n.raft.Transport.HeardLeader())
}

// InCluster reports whether the node knows its cluster's ID, at least from an unapplied log entry.
func (r raftNode) InCluster() bool {
	return !r.n.knownClusterID().IsZero() || !r.n.member.LoggedClusterID().IsZero()
}

// MayLead returns an error while the node must not send requests as a leader, because of its
// membership or because it has failed.
func (r raftNode) MayLead() error {
	if err := r.n.member.MayLead(); err != nil {
		return err
	}
	if failure := r.n.life.Failure(); failure != nil {
		return classifyFailure(failure)
	}
	return nil
}

func (r raftNode) Stays() bool { return !r.n.admin.MayHandOverForCPU() }

// MayFollow returns an error unless the leader has the last entry that this node has applied. A
// leader of an earlier term than this node's must also prove that a majority follows it.
func (r raftNode) MayFollow(ctx context.Context, leader string, term uint64) error {
	if term < r.n.raft.CurrentTerm() {
		return r.n.replica.VerifyHistoryWith(ctx, leader)
	}
	return r.n.member.RollbackDetector.MayFollow(ctx, leader, term)
}

// AskToCampaign asks a voter to start an election, to transfer leadership; see serveCampaign.
func (r raftNode) AskToCampaign(ctx context.Context, voter string, term uint64) error {
	_, err := r.n.peers.Call(ctx, voter, protocol.MethodCampaign, binary.BigEndian.AppendUint64(nil, term))
	if rpc.Answered(err) {
		err = protocol.RemoteStopped(ErrUnreachable, voter, protocol.DecodeError(err))
		if errors.Is(err, ErrPeerRefused) { // the voter refuses before raft sees the request
			return errs.WithCause(consensus.ErrDeclined, err)
		}
		return err
	}

	if errors.Is(err, ErrUnreachable) || errors.Is(err, ErrPeerRefused) { // not sent; see rpc.Pool.Call
		return errs.WithCause(consensus.ErrDeclined, err)
	}
	return protocol.NoAnswer(voter, err)
}

// StateChanged is called for each change of raft's state. It emits the event, and triggers a
// readiness check.
func (r raftNode) StateChanged(s raft.RaftState) {
	r.n.reporter.stateChanged(s)
	r.recordLeaderPresence() // raft reports no leader change when this node steps down
	r.n.readiness.checkSoon()
}

// LeaderChanged is called for each change of the leader; "" means that there is none. It emits
// NewLeader for a new one, and triggers a readiness check.
func (r raftNode) LeaderChanged(leader string) {
	r.n.member.Established() // records that the cluster has had a leader
	r.n.reporter.leaderChanged(leader)
	r.recordLeaderPresence()
	r.n.readiness.checkSoon()
}

// recordLeaderPresence records whether the node knows a leader now, so that the report of a slow
// request can show how long it waited for one.
func (r raftNode) recordLeaderPresence() {
	hasLeader := r.n.raft.Leader() != ""
	r.n.slowRequests.history.Leader(hasLeader)
}

// Prepare runs on a new leader before it serves. It gives a new cluster its ID and feature level,
// and an old cluster the minimum level. To prevent split brain, it fails while this node is its
// cluster's only voter and must yield to a second cluster.
func (r raftNode) Prepare(ctx context.Context) error {
	if r.n.knownClusterID().IsZero() {
		if err := r.n.initCluster(ctx); err != nil {
			return err
		}
	}

	if err := r.n.member.MayServeAsOnlyVoter(ctx); err != nil {
		return err
	}
	if err := r.n.member.Bootstrapper.MayServeAlone(ctx); err != nil {
		return err
	}
	return r.n.raiseToMinLevel(ctx) // last, because it cannot be undone
}

// Leading is called once per term, when this node is ready to serve as the leader.
func (r raftNode) Leading(term uint64) {
	r.n.logger.Info("leading", "term", term)
	r.n.emit(Leading{}) // must precede Ready
}

// Weaken is called when this leader steps aside because it cannot replicate. It keeps the node from
// campaigning for the duration d, or until another node is elected.
func (r raftNode) Weaken(d time.Duration) {
	n := r.n
	until := time.Now().Add(d)
	period := n.weakness.Begin(until, steppedAsideElectionDelay*n.options.ElectionTimeout)
	n.emit(Weakened{Until: until})

	baseline := membership.Baseline{Term: n.raft.CurrentTerm()}
	n.life.Tasks.Go(func() { n.watchWeakness(baseline, until, period) })
}

func (r raftNode) Warn(err error, msg string, args ...any) { r.n.warn(err, msg, args...) }

// raftNetwork implements consensus.Network with the node's connections.
//
// raft's request timeout does not scale with the request size, and raft resends a request that has
// timed out. These connections therefore ignore raft's timeout, and fail only when a message makes
// no progress; see internal/rpc/flowcontrol.
type raftNetwork struct {
	network           *rpc.Endpoint
	onProgress        func(to string) // called when a member acknowledges part of a message
	onOtherCluster    func(to string) // called when a member refuses a dial for its cluster ID
	timeout           time.Duration   // for the dial, and for a message that makes no progress
	idleTimeout       time.Duration   // time after which an idle connection is closed; 0: never
	maxHeartbeatDelay time.Duration   // how long log entries may delay heartbeats on the same link
}

// Accept returns the next incoming Raft connection, with the receiving side of flow control.
func (r raftNetwork) Accept() (net.Conn, error) {
	c, err := r.network.AcceptRaft()
	if err != nil {
		return nil, err
	}
	return flowcontrol.Receiver(c), nil
}

// Dial opens a Raft connection that is closed while it is idle, and reopened on demand.
func (r raftNetwork) Dial(ctx context.Context, to string) (net.Conn, error) {
	dial := func() (net.Conn, error) { return r.dialFlowControlled(ctx, to, wire.KindRaft, r.timeout) }
	if r.idleTimeout == 0 {
		return dial()
	}
	return rpc.DialIdleClosing(r.idleTimeout, dial)
}

// DialProbe implements consensus.ProbeDialer. It dials a Raft connection for short messages, which
// need no flow control.
func (r raftNetwork) DialProbe(ctx context.Context, to string) (net.Conn, error) {
	c, err := r.network.Dial(ctx, to, wire.KindRaft)
	if err != nil {
		return nil, err
	}
	return &flowcontrol.Short{Conn: c}, nil
}

// DialSnapshot uses a longer timeout, because the follower sends its last reply only after it has
// synced the state.
func (r raftNetwork) DialSnapshot(ctx context.Context, to string) (net.Conn, error) {
	return r.dialFlowControlled(ctx, to, wire.KindSnapshot, snapshot.StallTimeout)
}

// dialFlowControlled dials a flow-controlled connection for large messages. The connection fails if
// a message makes no progress for stallTimeout.
func (r raftNetwork) dialFlowControlled(
	ctx context.Context, to string, kind wire.Kind, stallTimeout time.Duration,
) (net.Conn, error) {
	c, err := r.network.Dial(ctx, to, kind)
	if errors.Is(err, rpc.ErrOtherCluster) {
		r.onOtherCluster(to)
	}
	if err != nil {
		return nil, err
	}
	return flowcontrol.Sender(c, stallTimeout, r.maxHeartbeatDelay, func() { r.onProgress(to) }), nil
}

func (r raftNetwork) Disconnect() { r.network.Disconnect() }

// decodeMembers decodes a configuration for the state machine.
func decodeMembers(data []byte) ([]statemachine.Member, error) {
	c, err := consensus.DecodeConfiguration(data)
	members := make([]statemachine.Member, len(c.Servers))
	for i, s := range c.Servers {
		members[i] = statemachine.Member{Address: string(s.ID), Voter: s.Suffrage == raft.Voter}
	}
	return members, err
}

// committedIndex returns the highest index that this node knows to be committed, because it has
// applied the entry or is about to. No leader may have different entries up to this index.
func (n *Node) committedIndex() uint64 { return max(n.fsm.Applied(), n.raft.AppliedIndex()) }

// stopDiverged stops the node because it has applied an entry, at index or before, that a majority
// does not have.
func (n *Node) stopDiverged(index uint64) error {
	err := &divergedError{index}
	n.life.Fail(err)
	return err
}

// recordDivergence persists an ErrDiverged failure, so that the node does not rejoin the cluster
// after a restart.
func (n *Node) recordDivergence(failure error) {
	if d, ok := errors.AsType[*divergedError](failure); ok {
		if err := n.volume.Update(func(i *datadir.Identity) { i.Diverged = d.index }); err != nil {
			n.warn(err, "cannot record in the data directory that this node has diverged")
		}
	}
}

// mayTruncate refuses to truncate the log from index first on if that would remove committed
// entries. A leader can request this if the cluster has lost these entries and continued with
// different entries. The node detects that case by querying the leader; see
// [membership.RollbackDetector.MayFollow].
func (n *Node) mayTruncate(first uint64) error {
	if first <= n.committedIndex() {
		return fmt.Errorf("log entry %d is committed, but the leader has a different entry at that index", first)
	}
	return nil
}

// checkSnapshotConflict refuses an AppendEntries request whose previous entry conflicts with the
// snapshot at which this node's log starts, because that entry is committed (see mayTruncate).
// Without this check, raft would request earlier entries forever.
func (n *Node) checkSnapshotConflict(r *raft.AppendEntriesRequest) error {
	if r.Term >= n.raft.CurrentTerm() && n.log.ContradictsBase(r.PrevLogEntry, r.PrevLogTerm) {
		return n.mayTruncate(r.PrevLogEntry)
	}
	return nil
}
