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
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// openMembership creates the membership.Member, which determines the cluster that this node belongs
// to. The log and the state store must be open. Raft starts later.
func (n *Node) openMembership() (err error) {
	o := n.options
	_, group := address.SplitGroup(n.address)
	n.member, err = membership.Open(membership.Config{
		Address: n.address,

		Peers:       o.Peers,
		Join:        o.Join,
		Discover:    addressFinder(o.Discover, group),
		Expect:      o.Expect,
		AwaitJoin:   o.AwaitJoin,
		Nonvoter:    o.Nonvoter,
		LeaveOnStop: o.LeaveOnStop,

		Region:   o.Region,
		Zone:     o.Zone,
		InMemory: o.InMemory,
		Level:    o.levels.Latest().Number,
		Version:  Version,

		HeartbeatTimeout: o.HeartbeatTimeout,
		ElectionTimeout:  o.ElectionTimeout,
		RPCTimeout:       o.RPCTimeout,
		Pause:            o.ownRetries().Pause,

		Cluster:   &n.clusterID,
		Directory: n.volume,
		Log:       n.log,
		Fence:     n.fence,
		State:     n.fsm,

		Raft:    memberRaft{n.raft, n},
		Network: memberNetwork{n},
		Node:    &memberNode{n: n},
		Logger:  n.logger,
	})
	if errors.Is(err, membership.ErrJoinsItself) {
		return &OptionError{"Join", err.Error()}
	}
	return err
}

// memberRaft implements membership.Raft: it gives package membership access to the node's Raft
// state.
type memberRaft struct {
	*consensus.Raft
	n *Node
}

// ReadApplied gets a read index from the leader, and waits until this node has applied it.
func (m memberRaft) ReadApplied(ctx context.Context) (uint64, error) {
	index, err := m.n.replica.TryReadIndex(ctx, replica.ByHeartbeats)
	if err == nil {
		err = m.n.replica.AwaitApplied(ctx, index)
	}
	return index, err
}

// Match returns a peer's match index, and the term of the leader whose log that index refers to.
func (m memberRaft) Match(peer string) (term, index uint64) {
	match := m.Transport.Match.Latest(raft.ServerID(peer))
	return match.Term, match.Index
}

// LatestLeader returns the leader with the highest term that has sent this node a request.
func (m memberRaft) LatestLeader() (leader string, term uint64) { return m.Transport.LatestLeader() }

// RecheckMatch makes Match return zero for a peer until its next reply.
func (m memberRaft) RecheckMatch(peer string) { m.Transport.Match.Recheck(raft.ServerID(peer)) }

// SetPeerStickiness records a peer's leader stickiness: how long after a leader's request the peer
// refuses to vote for other candidates. The leader lease must not outlast that time.
func (m memberRaft) SetPeerStickiness(peer string, stickiness time.Duration) {
	m.Transport.Acks.SetPeerStickiness(peer, stickiness)
}

// memberNetwork implements membership.Network: it sends the RPCs of package membership to other
// nodes.
type memberNetwork struct{ n *Node }

// Hello asks a peer to describe itself, for example its version and the cluster that it is in.
func (m memberNetwork) Hello(ctx context.Context, peer string) (membership.Hello, error) {
	return requestHello(ctx, m.n.peers, peer, "" /* from */)
}

// HelloAnyCluster is Hello for a peer that may belong to another cluster. Such a peer refuses
// connections with a different cluster ID, so the request uses a temporary pool that sends none.
func (m memberNetwork) HelloAnyCluster(ctx context.Context, peer string) (membership.Hello, error) {
	pool := m.n.network.NewCrossClusterPool()
	defer pool.Close()
	return requestHello(ctx, pool, peer, m.n.address)
}

// Listening returns what the node's port has heard before the node began to serve.
func (m memberNetwork) Listening() rpc.Listening { return m.n.network.Listening() }

// CallAsMember opens a Raft connection to a peer, and closes it. Only the handshake matters, and it
// has reached the peer even if the peer refuses it.
func (m memberNetwork) CallAsMember(ctx context.Context, peer string) {
	if conn, err := m.n.network.Dial(ctx, peer, wire.KindRaft); err == nil {
		_ = conn.Close()
	}
}

// requestHello asks a peer for its Hello, the message in which a node describes itself. from is
// normally empty. It is this node's address if this node has data and checks whether peer is in
// another cluster; see [membership.Bootstrapper.ServeHello].
func requestHello(ctx context.Context, peers *rpc.Pool, peer, from string) (h membership.Hello, err error) {
	reply, err := peers.Call(ctx, peer, protocol.MethodHello, []byte(from))
	if err != nil {
		return h, protocol.DecodeError(err)
	}
	err = msgpackutil.Unmarshal(reply, &h)
	h.Address = peer // trust the dialed address, not the reply
	return h, err
}

// Status asks a peer whether process, which identifies one run of a node at a member's address, is
// still a member, or was removed or replaced.
func (m memberNetwork) Status(
	ctx context.Context, peer string, process membership.Process,
) (s membership.Status, err error) {
	err = m.call(ctx, peer, protocol.MethodMember, process, &s)
	return s, err
}

// Compare asks a peer whether its log has the entry e. It retries while the peer reports that it is
// not running, which it does during its startup.
func (m memberNetwork) Compare(
	ctx context.Context, peer string, e membership.Entry,
) (c membership.Comparison, err error) {
	backoff := m.n.options.ownRetries()
	for try := 0; ; try++ {
		err = m.call(ctx, peer, protocol.MethodCompare, e, &c)
		if !errors.Is(err, ErrNotRunning) || backoff.Pause(ctx, try, nil) != nil {
			return c, err
		}
	}
}

// Admit asks the leader to commit a log entry that makes p the current process at its member's
// address. A node needs that after it has lost its disk, for example.
func (m memberNetwork) Admit(
	ctx context.Context, leader string, p membership.Process,
) (entry storage.Position, err error) {
	err = m.call(ctx, leader, protocol.MethodAdmit, p, &entry)
	return entry, err
}

// call sends a msgpack-encoded request to a peer, and decodes the reply.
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

// RequestJoin asks the leader to add this node to its cluster, or to record its new address.
func (m memberNetwork) RequestJoin(ctx context.Context, leader string, p membership.JoinRequest) error {
	return m.n.admin.RequestJoin(ctx, leader, p)
}

// memberNode implements membership.Node, which receives changes of the node's own membership.
type memberNode struct {
	n           *Node
	removedOnce sync.Once // emits Removed once
}

func (m *memberNode) Warn(err error, msg string, args ...any) { m.n.warn(err, msg, args...) }

// Changed is called when the node starts or stops waiting for its cluster.
func (m *memberNode) Changed() {
	m.n.reporter.stateChanged()
	m.n.readiness.checkSoon()
}

// Removed is called, possibly repeatedly, when the node is no longer a member.
func (m *memberNode) Removed() { m.removedOnce.Do(func() { m.n.emit(Removed{}) }) }

// Diverged stops the node because, at or before index, it has applied an entry that its cluster
// does not have.
func (m *memberNode) Diverged(index uint64) { _ = m.n.stopDiverged(index) }

func (m *memberNode) Fail(err error) { m.n.life.Fail(err) }
func (m *memberNode) Failed() bool   { return m.n.life.Failure() != nil }

// refuseSecondCluster returns an error if this node has data from one cluster while its peers are
// in a different cluster.
func (n *Node) refuseSecondCluster(ctx context.Context) error {
	return n.member.Bootstrapper.RefuseSecondCluster(ctx)
}

// helloNow requests a node's Hello, its self-description, immediately. It bypasses the reconnect
// backoff.
func (n *Node) helloNow(ctx context.Context, peer string) (membership.Hello, error) {
	n.network.RetryNow(peer)
	ctx, cancel := sched.WithTimeout(ctx, n.options.RPCTimeout)
	defer cancel()
	h, err := requestHello(ctx, n.peers, peer, "" /* from */)
	if errors.Is(err, wire.ErrConnLost) { // the connection may have been to a previous process
		h, err = requestHello(ctx, n.peers, peer, "" /* from */)
	}
	return h, err
}

// permitRaftRequest returns an error if an incoming Raft request must be withheld from raft, or if
// an outgoing vote request must not be sent. It also stops the node if an AppendEntries request has
// an entry that replaces this process with another one at the same address.
func (n *Node) permitRaftRequest(request any) error {
	ownIdentity := n.member.Identity() // read before Permit, because a detected rollback changes it
	if err := n.member.Permit(request); err != nil {
		return err
	}

	if r, ok := request.(*raft.AppendEntriesRequest); ok {
		if err := n.verifyEntries(r); err != nil { // first, since the other checks can stop the node
			return err
		}
		return errors.Join(n.checkSnapshotConflict(r), n.member.RollbackDetector.StopIfReplaced(ownIdentity, r.Entries))
	}
	return nil
}

// verifyEntries returns an error if a command was corrupted on its way. The leader then resends it.
func (n *Node) verifyEntries(r *raft.AppendEntriesRequest) error {
	for _, entry := range r.Entries {
		if isIntact(entry) {
			continue
		}

		err := fmt.Errorf("log entry %d from %s has a wrong checksum: check the network and that machine's memory, and use TLS",
			entry.Index, address.Short(string(r.ID)))
		if n.logLimiter.First("corrupt entry", time.Minute) {
			n.warn(err, "refused a corrupt message")
		}
		return err
	}
	return nil
}

// isIntact reports whether an entry's type, command and stamp are as the leader wrote them. The
// checksum covers neither the type nor a lost stamp. But commands, and only they, have stamps.
func isIntact(entry *raft.Log) bool {
	isCommand, hasStamp := entry.Type == raft.LogCommand, len(entry.Extensions) > 0
	return isCommand == hasStamp && command.Intact(entry.Extensions, entry.Data)
}

// knownClusterID returns the cluster ID, or zero while it is unknown.
func (n *Node) knownClusterID() wire.ClusterID { return n.clusterID.Known() }

// clusterIDApplied passes the cluster ID to the membership. The state machine calls it when it
// applies the entry that sets the ID.
func (n *Node) clusterIDApplied(id []byte) error { return n.member.SetClusterID(id) }

// membershipChanged emits an event for each applied membership change, and drops connections that
// the changes have invalidated. The state machine calls it, so it must not block.
func (n *Node) membershipChanged(changes []statemachine.MemberChange) {
	for _, c := range changes {
		n.emit(n.membershipEvent(c))
		if c.Kind == statemachine.Left {
			n.recheckClients()
		}
	}

	n.network.CloseReplaced() // Raft, snapshot and repair connections of processes that are no longer the member
	n.member.Applied()        // makes the node check whether it is still a member
}

// recheckClients triggers a check of the connected clients' credentials. The state machine calls
// it, so it must not block.
func (n *Node) recheckClients() {
	syncutil.Signal(n.clientRecheck)
}

// membershipEvent converts an applied membership change to its public event.
func (n *Node) membershipEvent(c statemachine.MemberChange) Event {
	switch c.Kind {
	case statemachine.Promoted:
		return Promoted{Peer: c.Member.Address}
	case statemachine.Demoted:
		return Demoted{Peer: c.Member.Address}
	case statemachine.Readmitted:
		admission, _ := n.fsm.Admitted(c.Member.Address) // the member's current process
		// An incarnation identifies a data directory. If this node knows another one for the member,
		// the member has lost its data.
		hadData := n.member.RollbackDetector.IncarnationChanged(c.Member.Address, admission.Incarnation)
		return Readmitted{Peer: c.Member.Address, HadData: hadData}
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

// lacksFirstCopy reports whether stale reads must wait for the cluster's data. That includes a node
// that may have lost its disk: it is empty and has not bootstrapped, or bootstrapped by mistake.
func (n *Node) lacksFirstCopy() bool {
	// Each stale read comes here, and Admitted takes a lock. So Applied is tested first.
	wiped := n.fsm.Applied() == 0 && !n.member.Admitted()
	return wiped || n.member.Copying() || n.member.Bootstrapper.MayBeSecondCluster()
}
