package membership

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Config configures a Member. All pointers, functions and interfaces are required.
type Config struct {
	Address string   // of this node
	Peers   []string // the other nodes with which it founds a cluster; empty if it founds one alone
	Join    []string // nodes of the cluster that it joins

	// Discover returns addresses at which nodes of the cluster may answer, which is then joined. With an error, some may be
	// missing. It is nil if there is no such source.
	Discover func(ctx context.Context) ([]string, error)
	// Expect is how many nodes have to answer once before they found a cluster. They are those in Peers, or, if there
	// are none, nodes that Discover leads to. 0 means a majority of Peers.
	Expect int

	AwaitJoin   bool // it waits until a member adds it to a cluster
	Nonvoter    bool // it joins without a vote
	LeaveOnStop bool // it is a member only while it runs

	Region, Zone string // where it runs

	HeartbeatTimeout, ElectionTimeout, RPCTimeout time.Duration

	Level   uint64 // the highest feature level that this node supports
	Version string // of Skiff

	// Pause waits before retry number try of a request, at most until early is closed. It returns
	// an error when ctx has ended.
	Pause func(ctx context.Context, try int, early <-chan struct{}) error

	Cluster   *ClusterID
	Directory Directory
	Log       *raftlog.Log
	Fence     *Fence // which observes Log
	State     State
	Raft      Raft
	Network   Network
	Node      Node
	Logger    *slog.Logger
}

// Directory stores what a node needs to remember at its next start. A change is durable when the
// method returns nil.
type Directory interface {
	Identity() datadir.Identity
	Update(change func(*datadir.Identity)) error
	SetClusterID(id string) error
}

// State is the replicated state, as far as this node has applied the log.
type State interface {
	Members() statemachine.Members
	Admitted(address string) (statemachine.Admission, bool)
	Location(address string) command.Location
	Store() *storage.Store
}

// Raft is this node's consensus layer. Before raft has started there is no leader and no server,
// and all numbers are 0.
type Raft interface {
	Leader() string // "" if unknown
	Servers() []raft.Server
	CurrentTerm() uint64
	LastIndex() uint64
	CommitIndex() uint64
	// LatestLeader returns another member that has sent requests as a leader, and its term: the latest such.
	LatestLeader() (leader string, term uint64)

	// Bootstrap writes the first configuration. It does nothing if the log already has entries.
	Bootstrap(ctx context.Context, voters []string) error
	// CampaignNow makes raft stand for election without waiting for a leader's heartbeat.
	CampaignNow() error
	// ReadApplied returns an index up to which the state has been applied, and which is not below
	// any that was committed before the call. It fails if there is no leader.
	ReadApplied(ctx context.Context) (uint64, error)

	// Match returns the match index of a peer, and the term of the leader whose log it refers to.
	Match(peer string) (term, index uint64)
	// ForgetMatch is called for a peer that has another data directory now.
	ForgetMatch(peer string)
	// Promised is called when a peer has reported how long it votes for no candidate but its
	// leader.
	Promised(peer string, stickiness time.Duration)
}

// Network sends requests to other nodes. Errors are the other node's, [errs.ErrPeerRefused] and
// [errs.ErrUnreachable].
type Network interface {
	Hello(ctx context.Context, peer string) (Hello, error)
	// Introduce asks what runs at an address that was discovered.
	Introduce(ctx context.Context, place string) (Introduction, error)
	// HelloToStranger is Hello for a node that may belong to another cluster, see
	// [Joining.ServeHello].
	HelloToStranger(ctx context.Context, peer string) (Hello, error)
	Status(ctx context.Context, peer string, of Process) (Status, error)
	// Compare asks a node for an entry. It fails if the node runs a version without this request.
	Compare(ctx context.Context, peer string, e Entry) (Comparison, error)
	// Admit and Place send a request to a leader. consensus.ErrNoLeader means that it is no longer
	// the leader.
	Admit(ctx context.Context, leader string, p Process) (storage.Position, error)
	Place(ctx context.Context, leader string, p Place) error
}

// Node receives the events of its membership.
type Node interface {
	// Warn reports a problem that does not stop the node.
	Warn(err error, msg string, args ...any)
	// Changed is called when the node begins or stops waiting for its cluster.
	Changed()
	// Removed is called when the node is no longer a member. It may be called repeatedly.
	Removed()
	// Diverged stops the node permanently, because it has applied an entry that its cluster does not
	// have, at an index or before.
	Diverged(index uint64)
	// Fail stops the node. Failed reports whether it was called, by any part of the node.
	Fail(err error)
	Failed() bool
}

// Member is this node's own membership, from its first start until it is removed. It is safe for concurrent use.
type Member struct {
	Joining *Joining
	Copies  *Copies

	config    Config
	admission *admission
	thisStart wire.Start

	established atomic.Bool // another node has reported an established cluster; never reset
	leaving     atomic.Bool // the node has asked to be removed
	stopping    atomic.Bool // it has done so because it stops

	applied chan struct{} // has a token when the applied membership has changed
	named   chan struct{} // has a token when the cluster's ID has been set
}

// Run founds or joins a cluster, and detects when the node is no longer a member. It returns when
// ctx ends. Raft must have started. A node that has diverged stops at once.
func (m *Member) Run(ctx context.Context) {
	if at := m.config.Directory.Identity().Diverged; at > 0 {
		m.config.Node.Diverged(at)
		return
	}
	m.Joining.warnAlone()
	var loops sync.WaitGroup
	for _, loop := range []func(context.Context){m.Joining.form, m.Joining.seekPlace, m.watchStatus, m.Copies.watchReminders, m.Copies.watchRollback, m.Joining.watchClusters, m.Joining.watchNameless} {
		loops.Go(func() { loop(ctx) })
	}
	loops.Wait()
}

// Hello returns what this node reports about itself.
func (m *Member) Hello() Hello {
	servers := m.config.Raft.Servers()
	members := addresses(servers)
	if len(members) == 0 && m.Joining.role.Load() == founder {
		members = m.Joining.founders()
	}
	slices.Sort(members)
	return Hello{
		Address: m.config.Address, Incarnation: m.Identity().Incarnation,
		Initial: m.Joining.founders(), Members: members, Voters: voters(servers),
		Cluster: m.config.Cluster.Known(), Established: m.Established(), Leader: m.config.Raft.Leader(),
		Waiting: m.Waiting(), MovedFrom: m.movedFrom(), Start: m.admittedStart(),
		Level: m.config.Level, Version: m.config.Version,
		Region: m.config.Region, Zone: m.config.Zone,
		Expect: m.config.Expect, Agreed: m.Joining.agreed.Load(),
		Serves: m.Joining.serves.Load() && isOnly(m.config.Address, members), YieldsTo: m.config.Directory.Identity().YieldsTo,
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

// Admitted reports whether the node may take part in raft.
func (m *Member) Admitted() bool { return m.admission.isGranted() }

// Waiting reports whether the node waits to be added to a cluster.
func (m *Member) Waiting() bool { return m.Joining.joining.Load() && !m.Admitted() }

// RolledBack reports whether the data directory is an older copy, and the node has not been
// readmitted yet.
func (m *Member) RolledBack() bool { return m.config.Directory.Identity().RolledBack }

// IsMember reports whether the node is a member, as far as it knows.
func (m *Member) IsMember() bool {
	return m.Admitted() && slices.Contains(addresses(m.config.Raft.Servers()), m.config.Address)
}

// settled reports whether the node has been a member under its present address, so that it can be
// removed.
func (m *Member) settled() bool {
	return m.Admitted() && len(m.config.Raft.Servers()) > 0 && m.movedFrom() == ""
}

// movedFrom returns the address under which the cluster still lists this node, "" if that is its
// own.
func (m *Member) movedFrom() string { return m.config.Directory.Identity().MovedFrom }

func (c *Config) founders() []string {
	all := append([]string{c.Address}, c.Peers...)
	slices.Sort(all)
	return slices.Compact(all)
}

// voters returns the addresses of those servers that have a vote.
func voters(servers []raft.Server) []string {
	return addresses(slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter }))
}

func addresses(servers []raft.Server) []string {
	all := make([]string, len(servers))
	for i, s := range servers {
		all[i] = string(s.ID)
	}
	return all
}

// signal puts a token into a channel that has room for one.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
