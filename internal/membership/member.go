package membership

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Config configures a Member. All pointers, functions and interfaces except Discover are required.
type Config struct {
	Address string   // this node's address
	Peers   []string // the initial members, with or without this node; empty to bootstrap alone
	Join    []string // members of the cluster to join

	// Discover returns addresses at which nodes of the cluster to join may be running. With an
	// error, the list may be incomplete. Discover is nil if discovery is not configured.
	Discover func(ctx context.Context) ([]string, error)
	// Expect is the number of nodes that must all reply before they bootstrap a cluster. These are
	// the nodes in Peers or, if Peers is empty, the discovered nodes. It is 0 for a node that has
	// no others to bootstrap with.
	Expect int

	AwaitJoin   bool // wait until a member adds this node to a cluster
	Nonvoter    bool // join as a nonvoter
	LeaveOnStop bool // leave the cluster when the node stops
	InMemory    bool // the node has no data directory

	Region, Zone string // the node's location

	HeartbeatTimeout, ElectionTimeout, RPCTimeout time.Duration

	Level   uint64 // the highest feature level that this node supports
	Version string // Skiff version

	// Pause is the backoff before retry number try. It returns at once when wake is closed, and
	// returns an error if ctx is done.
	Pause func(ctx context.Context, try int, wake <-chan struct{}) error

	Cluster   *ClusterID
	Directory Directory
	Log       *raftlog.Log
	Fence     *Fence // must observe Log
	State     State
	Raft      Raft
	Network   Network
	Node      Node
	Logger    *slog.Logger
}

// Directory stores the node's identity across restarts. A change is durable when the method returns
// nil.
type Directory interface {
	Identity() datadir.Identity
	Update(change func(*datadir.Identity)) error
	SetClusterID(id string) error
}

// State is the replicated state, up to the last entry that this node has applied.
type State interface {
	Members() statemachine.Members
	Admitted(address string) (statemachine.Admission, bool)
	Location(address string) command.Location
	Applied() uint64 // the index of the last applied entry
	Store() *storage.Store
}

// Raft is this node's consensus layer. Until raft has started, it reports no leader and no servers,
// and all numbers are 0.
type Raft interface {
	Leader() string // "" if unknown
	Servers() []raft.Server
	CurrentTerm() uint64
	LastIndex() uint64
	CommitIndex() uint64
	// LatestLeader returns the most recent leader that has sent requests to this node, and that
	// leader's term.
	LatestLeader() (leader string, term uint64)

	// Bootstrap writes the first configuration. It does nothing if the log already has entries.
	Bootstrap(ctx context.Context, voters []string) error
	// CampaignNow starts an election without waiting for the heartbeat timeout.
	CampaignNow() error
	// ReadApplied returns an index that this node has applied, and that covers every entry
	// committed before the call. It fails if there is no leader.
	ReadApplied(ctx context.Context) (uint64, error)

	// Match returns the match index of a peer, and the term of the leader whose log it refers to.
	Match(peer string) (term, index uint64)
	// RecheckMatch makes Match return zero for a peer until its next reply.
	RecheckMatch(peer string)
	// SetPeerStickiness records the leader stickiness that a peer has announced in a handshake: how
	// long after a leader's request the peer refuses to vote for other candidates. This node's
	// leader lease must be shorter than that.
	SetPeerStickiness(peer string, stickiness time.Duration)
}

// Network sends requests to other nodes. An error is either the remote handler's error,
// [errs.ErrPeerRefused] or [errs.ErrUnreachable].
type Network interface {
	// Hello asks a peer for its self-description.
	Hello(ctx context.Context, peer string) (Hello, error)
	// Introduce asks the node at an address to identify itself, whatever its cluster. It connects as
	// a client, so it affects neither that node's decisions nor the connections between the nodes.
	Introduce(ctx context.Context, addr string) (Introduction, error)
	// HelloAnyCluster is Hello for a node that may belong to another cluster. It connects without a
	// cluster ID, so that such a node does not refuse the connection. The request carries this
	// node's address, which can keep the peer from bootstrapping; see [Bootstrapper.ServeHello].
	HelloAnyCluster(ctx context.Context, peer string) (Hello, error)
	// Listening returns what this node's port has heard before the node began to serve.
	Listening() rpc.Listening
	// CallAsMember opens a Raft connection to a peer, and closes it. The handshake tells the peer
	// that this node's cluster lists it.
	CallAsMember(ctx context.Context, peer string)
	// Status asks a peer whether a process is still a member; see [Member.StatusOf].
	Status(ctx context.Context, peer string, of Process) (Status, error)
	// Compare asks a peer to compare e with its log.
	Compare(ctx context.Context, peer string, e Entry) (Comparison, error)
	// Admit asks a leader to admit a process, and returns the log position of the admission.
	// RequestJoin asks a leader to add this node. [errs.ErrNoLeader] means that the receiver is no
	// longer the leader.
	Admit(ctx context.Context, leader string, p Process) (storage.Position, error)
	RequestJoin(ctx context.Context, leader string, p JoinRequest) error
}

// Node receives the membership events of the local node.
type Node interface {
	// Warn reports a problem that does not stop the node.
	Warn(err error, msg string, args ...any)
	// Changed is called when the node starts or stops waiting for its cluster.
	Changed()
	// Removed is called when the node is no longer a member. It may be called repeatedly.
	Removed()
	// Diverged stops the node permanently because, at or before index, it has applied an entry that
	// its cluster does not have.
	Diverged(index uint64)
	// Fail stops the node. Failed reports whether any part of the node has called Fail.
	Fail(err error)
	Failed() bool
}

// Member manages this node's own membership, from its first start until its removal. It is safe for
// concurrent use.
type Member struct {
	Bootstrapper     *Bootstrapper
	RollbackDetector *RollbackDetector
	Rejoin           Rejoin // constant

	config     Config
	admission  *admission
	succession *succession
	thisStart  wire.Start // number and nonce of this process; see progress.go

	established atomic.Bool // the cluster is known to have had a leader; never reset
	leaving     atomic.Bool // the node has asked to be removed
	stopping    atomic.Bool // LeaveOnStop was called
	copied      atomic.Bool // see Copying; never reset

	applied      chan struct{} // signaled when the applied membership changes
	clusterIDSet chan struct{} // signaled when the cluster ID is set
}

// Run bootstraps or joins a cluster, and detects when the node is no longer a member. It returns
// when ctx is done. Raft must have started. If the node has diverged (applied an entry that its
// cluster does not have), Run stops the node and returns immediately.
func (m *Member) Run(ctx context.Context) {
	if divergedAt := m.config.Directory.Identity().Diverged; divergedAt > 0 {
		m.config.Node.Diverged(divergedAt)
		return
	}
	m.Bootstrapper.warnAlone()

	var loops sync.WaitGroup
	for _, loop := range []func(context.Context){
		m.Bootstrapper.becomeMember,        // bootstraps, or obtains admission
		m.Bootstrapper.requestJoin,         // asks the leader to add this node
		m.watchStatus,                      // detects removal and replacement
		m.watchSuccessors,                  // yields to a cluster that was recovered from this one
		m.RollbackDetector.watchSuspicions, // checks reports that this disk was rolled back
		m.RollbackDetector.watchRollback,   // saves the peers' progress, obtains readmission
		m.Bootstrapper.watchClusters,       // warns of split brain
		m.Bootstrapper.watchSplitBrain,     // finds the members and Peers in another cluster
		m.Bootstrapper.watchPeersWithoutID, // warns of one-way connectivity
		m.Bootstrapper.stopWhenListed,      // stops a node that has bootstrapped a second cluster
		m.Bootstrapper.callVoters,          // shows wiped voters that their cluster exists
	} {
		loops.Go(func() { loop(ctx) })
	}
	loops.Wait()
}

// Hello returns this node's self-description.
func (m *Member) Hello() Hello {
	servers := m.config.Raft.Servers()
	members := addresses(servers)
	if len(members) == 0 && m.Bootstrapper.role.Load() == roleBootstrap {
		members = m.Bootstrapper.initialMembers() // the first configuration is about to be written
	}
	slices.Sort(members)

	return Hello{
		Address:     m.config.Address,
		Incarnation: m.Identity().Incarnation,
		Initial:     m.Bootstrapper.initialMembers(),
		Members:     members,

		Voters:  voters(servers),
		Cluster: m.config.Cluster.Known(),

		Established: m.Established(),
		Leader:      m.config.Raft.Leader(),
		Waiting:     m.Waiting(),
		Leaving:     m.Leaving(),

		InMemory:  m.config.InMemory,
		MovedFrom: m.movedFrom(),
		Start:     m.admittedStart(),

		Level:   m.config.Level,
		Version: m.config.Version,
		Region:  m.config.Region,
		Zone:    m.config.Zone,

		Expect:   m.config.Expect,
		Agreed:   m.Bootstrapper.agreed.Load(),
		Serves:   m.Bootstrapper.serves.Load() && isOnly(m.config.Address, members),
		YieldsTo: m.config.Directory.Identity().YieldsTo, // nodes in whose favor this node refuses writes

		Ancestors:     m.servedAncestors(),
		RecoveredFrom: m.config.Directory.Identity().Recoveries(),
		Joined:        m.Identity().Index > 0,
	}
}

// Established reports whether the cluster has had a leader, as far as this node knows.
func (m *Member) Established() bool {
	if m.config.Raft.Leader() != "" {
		m.established.Store(true)
	}
	return !m.config.Cluster.Known().IsZero() || m.established.Load()
}

// Identity distinguishes this process from others that have run at its address.
func (m *Member) Identity() wire.Identity { return m.admission.identity() }

// Admitted reports whether the node is admitted, and so may take part in Raft.
func (m *Member) Admitted() bool { return m.admission.isGranted() }

// Waiting reports whether the node waits to be added to a cluster.
func (m *Member) Waiting() bool { return m.Bootstrapper.joining.Load() && !m.Admitted() }

// Copying reports whether the node is admitted, but has not applied its admission yet. Until then
// its state is empty, or arbitrarily old. The state is synced at that entry, so a node that has
// applied it is not copying after a restart either.
func (m *Member) Copying() bool {
	if m.copied.Load() || !m.Admitted() {
		return false
	}

	me, former := m.Identity(), m.config.Directory.Identity().FormerAdmission
	target := me.Index // 0 for an initial member
	// me.Index was the end of the leader's log, and may never be applied. Prefer the entry itself.
	for _, address := range []string{m.config.Address, m.movedFrom()} {
		if a, _ := m.config.State.Admitted(address); a.Incarnation == me.Incarnation && a.Index > former {
			target = min(target, a.Index)
		}
	}

	if m.config.State.Applied() < target {
		return true
	}
	m.copied.Store(true)
	return false
}

// RolledBack reports whether the data directory was rolled back, and the node has not been
// readmitted yet.
func (m *Member) RolledBack() bool { return m.config.Directory.Identity().RolledBack }

// IsMember reports whether the node is a member, as far as it knows.
func (m *Member) IsMember() bool {
	return m.Admitted() && slices.Contains(addresses(m.config.Raft.Servers()), m.config.Address)
}

// isRemovable reports whether the node has been a member under its current address. Only then can
// its absence from the member list mean that it was removed. A leader admits only members, so the
// node need not have received the log.
func (m *Member) isRemovable() bool {
	return m.Admitted() && (len(m.config.Raft.Servers()) > 0 || m.Identity().Index > 0) && m.movedFrom() == ""
}

// movedFrom returns the old address under which the cluster still lists this node, or "" if the
// node has not moved.
func (m *Member) movedFrom() string { return m.config.Directory.Identity().MovedFrom }

// initialMembers returns Peers and this node's address, sorted and without duplicates.
func (c *Config) initialMembers() []string {
	all := append([]string{c.Address}, c.Peers...)
	slices.Sort(all)
	return slices.Compact(all)
}

// voters returns the addresses of the servers that can vote.
func voters(servers []raft.Server) []string {
	return addresses(slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool {
		return s.Suffrage != raft.Voter
	}))
}

// addresses returns the addresses of the servers. Skiff uses a member's address as its Raft ID.
func addresses(servers []raft.Server) []string {
	all := make([]string, len(servers))
	for i, s := range servers {
		all[i] = string(s.ID)
	}
	return all
}
