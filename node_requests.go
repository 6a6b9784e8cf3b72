package skiff

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/admin"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/node/server"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// serveNode handles a request from another node.
func (n *Node) serveNode(ctx context.Context, method byte, payload []byte) ([]byte, error) {
	// MethodCommitted waits until a log index is committed. Stop does not wait for such a long
	// poll.
	isLongPoll := method == protocol.MethodCommitted
	ctx, done, err := n.life.BeginRequest(ctx, isLongPoll)
	if err != nil {
		if method == protocol.MethodPropose || method == protocol.MethodProposeFor ||
			method == protocol.MethodProposeOnce {
			err = withCause(ErrNotApplied, err) // tells the sender that it may retry the write
		}
		return nil, protocol.EncodeError(err)
	}
	defer done()

	var reply []byte
	if answer := nodeRequests[method]; answer != nil {
		reply, err = answer(n, ctx, payload)
	} else {
		reply, err = replica.Requests.Answer(ctx, n.replica, method, payload)
	}
	return reply, protocol.EncodeError(err)
}

// nodeRequests maps the methods that other nodes can call to their handlers. [replica.Requests] has
// the remaining methods. protocol.Typed adds the msgpack encoding; the other handlers use raw
// bytes.
var nodeRequests = protocol.Table[*Node]{
	protocol.MethodPing:       func(*Node, context.Context, []byte) ([]byte, error) { return nil, nil },
	protocol.MethodHello:      (*Node).serveHello,
	protocol.MethodNotice:     (*Node).serveNotice,
	protocol.MethodClock:      (*Node).serveClock,
	protocol.MethodLiveVoters: (*Node).serveReachedVoters,
	protocol.MethodStatus:     protocol.Typed(protocol.NoRequest((*Node).serveStatus)),
	protocol.MethodAdmit:      protocol.Typed((*Node).serveAdmit),
	protocol.MethodMember:     protocol.Typed((*Node).serveMemberStatus),
	protocol.MethodCompare:    protocol.Typed((*Node).serveCompare),
	protocol.MethodHistory:    protocol.Typed((*Node).serveHistory),
	protocol.MethodChange:     protocol.Typed(protocol.NoReply((*Node).serveChange)),
	protocol.MethodHung:       (*Node).serveHung,
	protocol.MethodWeakenOnce: protocol.Typed(protocol.NoReply((*Node).weakenOnce)),
	protocol.MethodCampaign:   (*Node).serveCampaign,

	protocol.MethodConnections: protocol.Typed((*Node).serveConnections),
	protocol.MethodPace:        protocol.Typed((*Node).servePace),
	protocol.MethodAdmitted:    protocol.Typed(protocol.NoReply((*Node).serveAdmitted)),
}

// serveHello returns this node's self-description, such as its version and its cluster. from is
// empty, or the address of a sender that checks whether this node is in another cluster.
func (n *Node) serveHello(_ context.Context, from []byte) ([]byte, error) {
	return protocol.Encode(n.member.Bootstrapper.ServeHello(string(from)), nil)
}

// serveNotice handles another node's notice that this node's membership has changed.
func (n *Node) serveNotice(_ context.Context, from []byte) ([]byte, error) {
	n.member.Bootstrapper.Notice(string(from))
	return nil, nil
}

// serveHistory returns past changes for a watch on a node whose own log no longer has them.
func (n *Node) serveHistory(ctx context.Context, r protocol.HistoryRequest) (protocol.HistoryReply, error) {
	return n.database.History(ctx, r)
}

// serveClock returns this machine's wall clock, as one input for the cluster time.
func (n *Node) serveClock(context.Context, []byte) ([]byte, error) {
	return protocol.EncodeTime(n.wallClock()), nil
}

func (n *Node) serveStatus(context.Context) (*status, error) { return n.status(), nil }

// serveAdmit runs on the leader, and makes p the current process at its member's address. A node
// needs that after it has lost its disk, for example. The result is a log index and term that the
// node's log must reach.
func (n *Node) serveAdmit(ctx context.Context, p membership.Process) (storage.Position, error) {
	return n.admin.Admit(ctx, p)
}

// serveConnections returns those of the given addresses to which this node can connect.
func (n *Node) serveConnections(ctx context.Context, to []string) ([]string, error) {
	return n.admin.Connections(ctx, to, slices.Concat(n.options.Peers, n.options.Join))
}

// servePace measures this node's disk and links, for a leader that looks for a faster voter.
func (n *Node) servePace(ctx context.Context, r admin.PaceRequest) (admin.Pace, error) {
	return n.admin.ServePace(ctx, r), nil
}

// serveAdmitted receives an admission: the leader's confirmation that this process is the current
// one at its address. The leader sends it unasked, in case this node cannot connect to the leader.
func (n *Node) serveAdmitted(_ context.Context, a membership.Admission) error {
	n.member.Bootstrapper.Offer(a)
	return nil
}

// serveChange runs on the leader, and executes a membership or leadership change for another node.
func (n *Node) serveChange(ctx context.Context, c membership.Change) error {
	return n.admin.Apply(ctx, c)
}

// serveMemberStatus tells the process p whether it is still a member, or was removed or replaced.
func (n *Node) serveMemberStatus(ctx context.Context, p membership.Process) (membership.Status, error) {
	return n.member.StatusOf(ctx, p)
}

// serveCompare compares another node's log entry with this node's log, so that the other node can
// detect a diverged history.
func (n *Node) serveCompare(_ context.Context, e membership.Entry) (membership.Comparison, error) {
	_, err := n.raft.Term() // nil only on a leader that is ready, whose log a majority has
	isReadyLeader := err == nil
	return n.member.RollbackDetector.ServeCompare(e, isReadyLeader)
}

// clusterView returns what a client needs to route its requests: the cluster ID, the leader and the
// members. A node that is waiting to join also says why.
func (n *Node) clusterView() protocol.ClusterView {
	v := protocol.ClusterView{ClusterID: n.knownClusterID(), Leader: n.leader(), Members: n.members(), Node: n.address}
	v.Level = n.fsm.Level()
	v.Term = n.raft.CurrentTerm()
	if n.State() == StateWaiting {
		v.Waiting = n.waitingFor().Error()
	}
	return v
}

// newServer creates the server for client connections.
func (n *Node) newServer() *server.Server {
	var shared *server.Shared
	if network := n.options.Network; network != nil {
		shared = network.memory // the client memory budget of all nodes on the Network
	}
	return server.New(server.Node{
		Address:     n.address,
		Logger:      n.logger,
		Limits:      n.options.limits(),
		Shared:      shared,
		Memory:      n.options.ClientMemory,
		MaxMessage:  maxClientMessage,
		ViewTimeout: n.options.ViewTimeout,
		WaitTimeout: n.options.RPCTimeout,

		Begin: func(ctx context.Context, longPoll bool) (context.Context, func(), error) {
			return n.life.BeginRequest(replica.ForClient(ctx), longPoll)
		},
		Database: func(c access.Caller) server.Database { return n.database.As(c, &n.database.ClientViews) },

		// These are closures because Start sets n.replica and n.fsm later.
		Members:    n.members,
		Leader:     n.leader,
		Decode:     func(cmd []byte) (*command.Command, error) { return n.replica.Decode(cmd) },
		HasSession: func(id uint64) bool { return n.fsm.HasSession(id) },
		Denied:     n.database.RecordDenial,
	})
}

// maxClientMessage is the size of the largest request or reply.
const maxClientMessage = protocol.MaxMessage

// clientRequests maps node-level client methods to their handlers. Package database handles the
// data methods.
var clientRequests = protocol.Table[*local]{
	protocol.MethodCluster:  (*local).serveCluster,
	protocol.MethodStats:    protocol.Typed(protocol.NoRequest((*local).nodeStats)),
	protocol.MethodPeers:    protocol.Typed(protocol.NoRequest((*local).memberPeers)),
	protocol.MethodChecksum: (*local).serveChecksum,
	protocol.MethodAdmin:    protocol.Typed(protocol.NoReply((*local).serveAdmin)),
}

// serveChecksum returns the checksum of the state at the log index in the payload, or of the
// current state if the payload has no index.
func (l *local) serveChecksum(ctx context.Context, payload []byte) ([]byte, error) {
	var index uint64
	switch len(payload) {
	case 0:
	case 8:
		index = binary.BigEndian.Uint64(payload)
	default:
		return nil, protocol.ErrMalformed
	}
	return protocol.Encode(l.checksum(ctx, index))
}

func (l *local) serveCluster(context.Context, []byte) ([]byte, error) {
	return protocol.Encode(l.n.clusterView(), nil)
}

func (l *local) serveAdmin(ctx context.Context, c membership.Change) error {
	return withoutOp(l.admin(ctx, c))
}

// withoutOp removes the [*Error] wrapper, with its operation name and node address, because the
// client adds its own. It keeps the sentinel error and the cause.
func withoutOp(err error) error {
	e := innerError(err)
	switch {
	case e == nil || e.Err == nil:
		return err
	case e.Kind != nil:
		return withCause(e.Kind, e.Err)
	}
	return e.Err
}
