package skiff

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
)

// openMembership creates the membership.Member, which determines the cluster that this node belongs
// to. The log and the state store must be open. Raft starts later.
func (n *Node) openMembership() (err error) {
	o := n.options
	_, group := address.SplitGroup(n.address)
	n.member, err = membership.Open(membership.Config{
		Address: n.address, Peers: o.Peers, Join: o.Join,
		Discover: addressFinder(o.Discover, group), Expect: o.Expect,
		AwaitJoin: o.AwaitJoin, Nonvoter: o.Nonvoter, LeaveOnStop: o.LeaveOnStop,
		Region: o.Region, Zone: o.Zone,
		Level: o.levels.Latest().Number, Version: Version,
		HeartbeatTimeout: o.HeartbeatTimeout, ElectionTimeout: o.ElectionTimeout, RPCTimeout: o.RPCTimeout,
		Pause:   session.RetryPolicy{Wait: o.RetryWait}.Pause,
		Cluster: &n.clusterID, Directory: n.volume, Log: n.log, Fence: n.fence, State: n.fsm,
		Raft: memberRaft{n.raft, n}, Network: memberNetwork{n}, Node: &memberNode{n: n}, Logger: n.logger,
	})
	if errors.Is(err, membership.ErrJoinsItself) {
		return &OptionError{"Join", err.Error()}
	}
	return err
}

// memberRaft implements membership.Raft.
type memberRaft struct {
	*consensus.Raft
	n *Node
}

func (m memberRaft) ReadApplied(ctx context.Context) (uint64, error) {
	index, err := m.n.replica.TryReadIndex(ctx, replica.ByHeartbeats)
	if err == nil {
		err = m.n.replica.AwaitApplied(ctx, index)
	}
	return index, err
}

func (m memberRaft) Match(peer string) (term, index uint64) {
	match := m.Transport.Match.Latest(raft.ServerID(peer))
	return match.Term, match.Index
}

func (m memberRaft) LatestLeader() (leader string, term uint64) { return m.Transport.LatestLeader() }

func (m memberRaft) ForgetMatch(peer string) { m.Transport.Match.Forget(raft.ServerID(peer)) }

func (m memberRaft) Promised(peer string, stickiness time.Duration) {
	m.Transport.Acks.Promise(peer, stickiness)
}

// memberNetwork implements membership.Network.
type memberNetwork struct{ n *Node }

func (m memberNetwork) Hello(ctx context.Context, peer string) (membership.Hello, error) {
	return requestHello(ctx, m.n.peers, peer, "")
}

// HelloToStranger implements membership.Network.
func (m memberNetwork) HelloToStranger(ctx context.Context, peer string) (membership.Hello, error) {
	pool := m.n.network.NewPoolForStrangers()
	defer pool.Close()
	return requestHello(ctx, pool, peer, m.n.address)
}

// requestHello requests a node's Hello. from is normally empty. It is this node's address if this node has
// data and checks whether peer is in another cluster; see [membership.Bootstrapper.ServeHello].
func requestHello(ctx context.Context, peers *rpc.Pool, peer, from string) (h membership.Hello, err error) {
	reply, err := peers.Call(ctx, peer, protocol.MethodHello, []byte(from))
	if err != nil {
		return h, protocol.DecodeError(err)
	}
	err = msgpackutil.Unmarshal(reply, &h)
	h.Address = peer // trust the dialed address, not the reply
	return h, err
}

func (m memberNetwork) Status(ctx context.Context, peer string, process membership.Process) (s membership.Status, err error) {
	return s, m.call(ctx, peer, protocol.MethodMember, process, &s)
}

// Compare implements membership.Network. It waits for a node that is starting.
func (m memberNetwork) Compare(ctx context.Context, peer string, e membership.Entry) (c membership.Comparison, err error) {
	for try := 0; ; try++ {
		err = m.call(ctx, peer, protocol.MethodCompare, e, &c)
		if !errors.Is(err, ErrNotRunning) || (session.RetryPolicy{Wait: m.n.options.RetryWait}).Pause(ctx, try, nil) != nil {
			return c, err
		}
	}
}

func (m memberNetwork) Admit(ctx context.Context, leader string, p membership.Process) (entry storage.Position, err error) {
	return entry, m.call(ctx, leader, protocol.MethodAdmit, p, &entry)
}

func (m memberNetwork) call(ctx context.Context, peer string, method byte, request, reply any) error {
	payload, err := msgpack.Marshal(request)
	if err != nil {
		return err
	}
	answer, err := m.n.peers.Call(ctx, peer, method, payload)
	if err != nil {
		return protocol.DecodeError(err)
	}
	return msgpackutil.Unmarshal(answer, reply)
}

func (m memberNetwork) RequestJoin(ctx context.Context, leader string, p membership.JoinRequest) error {
	return m.n.admin.RequestJoin(ctx, leader, p)
}

// memberNode implements membership.Node, which receives changes of the node's own membership.
type memberNode struct {
	n           *Node
	removedOnce sync.Once // emits Removed once
}

func (m *memberNode) Warn(err error, msg string, args ...any) { m.n.warn(err, msg, args...) }
func (m *memberNode) Changed() {
	m.n.reporter.stateChanged()
	m.n.readiness.checkSoon()
}
func (m *memberNode) Removed()              { m.removedOnce.Do(func() { m.n.emit(Removed{}) }) }
func (m *memberNode) Diverged(index uint64) { _ = m.n.stopDiverged(index) }
func (m *memberNode) Fail(err error)        { m.n.life.Fail(err) }
func (m *memberNode) Failed() bool          { return m.n.life.Failure() != nil }

// refuseSecondCluster returns an error if this node has data from one cluster while its peers are
// in a different cluster.
func (n *Node) refuseSecondCluster(ctx context.Context) error {
	return n.member.Bootstrapper.RefuseSecondCluster(ctx)
}

// helloNow requests a node's Hello immediately, bypassing the reconnect backoff.
func (n *Node) helloNow(ctx context.Context, peer string) (membership.Hello, error) {
	n.network.RetryNow(peer)
	ctx, cancel := context.WithTimeout(ctx, n.options.RPCTimeout)
	defer cancel()
	h, err := requestHello(ctx, n.peers, peer, "")
	if errors.Is(err, wire.ErrConnLost) { // the connection may have been to a previous process
		h, err = requestHello(ctx, n.peers, peer, "")
	}
	return h, err
}

// permitRaftRequest returns an error if an incoming Raft request must be withheld from raft, or if an outgoing
// vote request must not be sent.
func (n *Node) permitRaftRequest(request any) error {
	me := n.member.Identity()
	if err := n.member.Permit(request); err != nil {
		return err
	}
	if r, ok := request.(*raft.AppendEntriesRequest); ok {
		return errors.Join(n.checkSnapshotConflict(r), n.member.RollbackDetector.StopIfReplaced(me, r.Entries))
	}
	return nil
}

// knownClusterID returns the cluster ID, or zero while it is unknown.
func (n *Node) knownClusterID() wire.ClusterID { return n.clusterID.Known() }

// clusterIDApplied is called by the state machine when it applies the entry that sets the cluster
// ID.
func (n *Node) clusterIDApplied(id []byte) error { return n.member.SetClusterID(id) }

// membershipChanged is called by the state machine, and must not block.
func (n *Node) membershipChanged(changes []statemachine.MemberChange) {
	for _, c := range changes {
		n.emit(n.membershipEvent(c))
		if c.Kind == statemachine.Left {
			n.recheckClients()
		}
	}
	n.network.CloseReplaced()
	n.member.Applied()
}

// recheckClients triggers a check of the connected clients' credentials. The state machine calls
// it, so it must not block.
func (n *Node) recheckClients() {
	syncutil.Signal(n.clientRecheck)
}

func (n *Node) membershipEvent(c statemachine.MemberChange) Event {
	switch c.Kind {
	case statemachine.Promoted:
		return Promoted{Peer: c.Member.Address}
	case statemachine.Demoted:
		return Demoted{Peer: c.Member.Address}
	case statemachine.Readmitted:
		admission, _ := n.fsm.Admitted(c.Member.Address)
		return Readmitted{Peer: c.Member.Address, HadData: n.member.RollbackDetector.IncarnationChanged(c.Member.Address, admission.Incarnation)}
	case statemachine.Left:
		return Left{Peer: c.Member.Address}
	default:
		return Joined{Peer: c.Member.Address, Voter: c.Member.Voter}
	}
}

// mayServeStale refuses stale reads while the node waits to join, because it may still have data
// from before it was removed.
func (n *Node) mayServeStale() error {
	if n.member.Waiting() {
		return fmt.Errorf("%w: the node is waiting to join a cluster", ErrNotMember)
	}
	return nil
}
