package skiff

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/clock"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/membership/placement"
	"github.com/skiffdb/skiff/internal/node/admin"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/node/lifecycle"
	"github.com/skiffdb/skiff/internal/node/offline"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/node/server"
	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Node is a cluster member that runs in this process. A service needs only [Node.Run] and
// [Node.DB]. [Node.Start], [Node.WaitReady] and [Node.Stop] control the node step by step. The
// other methods are for operating a cluster.
//
// A node can be started only once. To restart it, create a new Node with the same options. A Node
// is safe for concurrent use.
type Node struct {
	address    string
	options    Options
	logger     *slog.Logger
	logHandler *logutil.AsyncHandler // backs logger; never blocks on Options.Logger

	life           *lifecycle.Life // lifecycle phase, context, goroutines and in-flight operations
	failureWatcher sync.WaitGroup  // runs watchFailure, which cannot be in life.Tasks because it waits for them

	raft     *consensus.Raft // started by Start
	services rpc.Services    // handlers for incoming connections

	// Start sets these fields before the node enters the running phase.
	volume    disk.Volume  // the data directory
	stateRoot storage.Root // the parent directory of the current state store and of received copies
	log       *raftlog.Log
	fence     *membership.Fence  // rejects processes that were replaced at a member's address
	member    *membership.Member // bootstraps or joins the cluster, and tracks this node's membership
	fsm       *fsm
	snapshots *snapshotStore
	diskSpace *spaceMonitor // watches the free disk space
	security  *secure.Layer // nil without TLS
	network   *rpc.Endpoint
	peers     *rpc.Pool        // for requests to other nodes
	replica   *replica.Replica // routes reads and writes through the leader
	admin     *admin.Leader    // executes membership and leadership changes

	database *database.Database // serves reads, writes and watches; Start sets its Parts
	shared   *sharedState       // common to all handles from DB

	clusterID           membership.ClusterID
	weakness            membership.Weakness // keeps the node from leading; see Weaken
	placementController placement.Controller
	reportedPolicy      atomic.Pointer[placement.Policy] // see policyForStats
	reporter            *stateReporter                   // emits StateChanged and NewLeader
	readiness           *readiness                       // emits Ready and NotReady
	events              events
	placementChanges    atomic.Uint64        // number of changes made by the placement policy
	logLimiter          logutil.RepeatFilter // rate-limits repeated log messages
	slowRequests        *slowRequestReporter
	clients             *server.Server // serves client connections
	clientRecheck       chan struct{}  // signaled when clients' credentials may have become invalid
	wallClock           func() int64   // this machine's wall clock
	clusterClock        *clock.Cluster // cluster time, used to timestamp commands
	damage              *damageMonitor // tracks corruption of the state store
	repairer            *repairer      // replaces a corrupt state store during Start
}

// New returns a node that other nodes reach at addr. The address is either host:port, such as
// "10.0.0.1:9490" or "db-1.example:9490", or a multiaddr, such as "/ip4/10.0.0.1/tcp/9490". All
// functions accept both forms; [Node.Address] returns the multiaddr. A group name may follow the
// port, as in "10.0.0.1:9490/customers" or "/ip4/10.0.0.1/tcp/9490/http-path/customers"; see
// [Network].
//
// New opens no files and no connections. Its error is an [*OptionError] that names the invalid
// option.
func New(addr string, o Options) (*Node, error) {
	canonical, err := address.Canonical(addr)
	if err != nil {
		return nil, &OptionError{"address", err.Error()}
	}

	if o, err = o.withNetworkSettings(canonical); err != nil {
		return nil, err
	}
	o = o.withDefaults(canonical)
	if err := o.validate(); err != nil {
		return nil, err
	}
	if err := o.checkGroup(canonical); err != nil {
		return nil, err
	}
	if err := o.resolveBootstrap(canonical); err != nil {
		return nil, err
	}

	logHandler := logutil.NewAsyncHandler(o.Logger.Handler())
	n := &Node{
		address:    canonical,
		options:    o,
		logger:     slog.New(logHandler).With("node", canonical),
		logHandler: logHandler,
	}

	n.life = lifecycle.New(n.reportFailure, classifyFailure)
	n.slowRequests = &slowRequestReporter{logger: n.logger, emit: n.emit}
	n.database = n.newDatabase()
	runInBackground := func(task func(context.Context)) { n.life.Tasks.Go(func() { task(n.life.Context) }) }
	n.shared = newSharedState(n.warn, runInBackground)
	n.clients = n.newServer()
	n.repairer = &repairer{node: n}

	n.services = rpc.Services{
		Node:     n.serveNode,
		Client:   n.clients.Accept,
		Snapshot: n.receiveSnapshot,
		Repair:   n.repairer.serve,
		Token: func(token string) error {
			return n.database.HasToken(n.life.Context, access.HashToken(token))
		},
		AccessControlOn: func() bool { return n.fsm.Rights().On() },
	}

	n.clientRecheck = make(chan struct{}, 1)
	n.damage = newDamageMonitor(n)
	n.wallClock = clock.Wall
	n.raft = n.newRaft()
	n.reporter = &stateReporter{raft: n.raft, stateOf: n.stateOf, emit: n.emit, onLeader: n.logLeader}
	n.readiness = newReadiness(n.life, o.ElectionTimeout, n.notReadyReason, n.emit)
	return n, nil
}

// newDatabase creates the component that serves reads, writes and watches.
func (n *Node) newDatabase() *database.Database {
	return database.New(database.Config{
		Address:    n.address,
		Life:       n.life,
		Limits:     n.options.limits(),
		RPCTimeout: n.options.RPCTimeout,
		TLS:        n.options.TLS != nil,

		ClusterID:     n.knownClusterID,
		Ancestors:     func() []string { return n.volume.Identity().AllAncestors() },
		Members:       n.members,
		Copying:       n.lacksFirstCopy,
		MayServeStale: n.mayServeStale,

		AwaitMinLevel: n.awaitMinLevel,
		CheckGrants:   n.checkGrants,
		Denied:        n.logDenied,
		Secrets:       func() []string { return n.security.Fingerprints() }, // Start sets n.security

		SlowAfter: n.options.slowAfter(),
		Slow:      n.slowRequests.report,

		// Answer serves the client requests that concern the node rather than the data, such as
		// Stats.
		Answer: func(ctx context.Context, caller *database.Handle, method byte, payload []byte) ([]byte, error) {
			return clientRequests.Answer(ctx, &local{Handle: caller, n: n}, method, payload)
		},
	})
}

// newReplica creates the component that routes reads and writes through the leader.
func (n *Node) newReplica() *replica.Replica {
	o := n.options
	return replica.New(n.life.Context, &n.life.Tasks, replica.Config{
		Address: n.address,
		Raft:    n.raft,
		Peers:   n.peers,
		State:   n.fsm.Machine,
		Levels:  o.levels,
		Time:    n.clusterClock,
		Feed:    n.database.Feed,
		Logger:  n.logger,

		Compress: o.StateOptions.GetCompression() != opt.NoCompression,

		HeartbeatTimeout:  o.HeartbeatTimeout,
		ElectionTimeout:   o.ElectionTimeout,
		RPCTimeout:        o.RPCTimeout,
		RequestTimeout:    o.RequestTimeout,
		InactivityTimeout: o.InactivityTimeout,
		ClientMemory:      o.ClientMemory,
		Retry:             session.RetryPolicy{Wait: o.RetryWait, Count: o.RetryCount},

		Process:      n.member.RollbackDetector,
		ClusterID:    n.knownClusterID,
		Space:        n.diskSpace.check,
		WaitApplied:  n.fsm.waitApplied,
		UntilStopped: n.life.UntilStopped,
		Diverged:     n.stopDiverged,
	})
}

// Address returns the node's canonical address.
func (n *Node) Address() string { return n.address }

// Start opens the data directory, loads the state, starts listening, and starts Raft. It does not
// wait for a leader; use [Node.WaitReady] for that. If Start fails, it closes everything that it
// has opened. ctx applies to the startup only.
//
// If the state store is corrupt, Start first replaces it with a copy from another member; see
// [Damaged]. That takes as long as a snapshot transfer.
func (n *Node) Start(ctx context.Context) (err error) {
	defer matchContext(ctx, &err)
	if !n.life.Change(lifecycle.Created, lifecycle.Starting) {
		return n.wrap("start", nil, errors.New("a node can be started only once; create a new Node"))
	}

	if err := n.start(ctx); err != nil {
		n.life.Change(lifecycle.Starting, lifecycle.Stopping)
		if errors.Is(err, ErrNodeRemoved) {
			n.life.End(err) // for Err, since Run returns nil
		}

		err = n.wrap("start", nil, errors.Join(err, n.close()))
		n.logHandler.Flush(time.Second)
		n.life.Close(nil)
		return err
	}

	n.enterRunning()
	n.logger.Info("started", "dir", n.options.Dir, "applied", n.fsm.Applied())
	return nil
}

// enterRunning makes the node accept operations. Before the first one can start, it emits Started,
// followed by the events that were queued during startup.
func (n *Node) enterRunning() {
	n.life.Run(func() { n.events.open(n.stamp(Started{})) })
}

// start opens and starts the node's components in dependency order. After an error, the caller must
// close the components that were opened.
func (n *Node) start(ctx context.Context) error {
	// Tests can inject a wall clock through ctx, and a hook that changes the request handlers.
	if wall := clock.From(ctx); wall != nil {
		n.wallClock = wall
	}
	hook := testhook.From(ctx)
	if hook != nil && hook.Change != nil {
		hook.Change(&n.services)
	}

	if network := n.options.Network; network != nil {
		if err := network.register(n); err != nil {
			return err
		}
	}

	for _, step := range []func(context.Context) error{
		n.openDisk, n.openState, n.refuseRolesWithoutTLS, n.listen, n.refuseSecondCluster, n.refuseOldVoters,
		n.startRaft, n.serve,
	} {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := step(ctx); err != nil {
			return err
		}
	}

	if hook != nil {
		hook.Parts = n.parts()
	}
	return nil
}

// parts exposes the components of a started node to tests.
func (n *Node) parts() testhook.Parts {
	return testhook.Parts{
		Raft:      n.raft,
		Replica:   n.replica,
		Machine:   n.fsm.Machine,
		Log:       n.log,
		Feed:      n.database.Feed,
		Transfers: n.snapshots.transfers,
		Member:    n.member,
		Admin:     n.admin,
		Cluster:   &n.clusterID,
		Time:      n.clusterClock,
		Clients:   n.clients,
		Network:   n.network,
		Pool:      n.peers,
		Services:  n.services,
	}
}

// disk returns the node's storage: a disk that a test or "skiff serve" has injected through the
// context of Start, or otherwise the storage that the options select.
func (n *Node) disk(ctx context.Context) disk.Disk {
	injected := disk.From(ctx)
	switch {
	case injected != nil:
		return injected
	case n.options.InMemory:
		return disk.Memory{}
	}
	return disk.Directory(n.options.Dir)
}

// openDisk opens the data directory, and upgrades it if it has an older format. If MovedFrom is
// set, it first binds the directory to the node's new address.
func (n *Node) openDisk(ctx context.Context) (err error) {
	d := n.disk(ctx)
	if from := n.options.MovedFrom; from != "" {
		err := d.Move(from, n.address)
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: MovedFrom is %s, but there is no data directory to move: %w", ErrMismatch, from, err)
		}
		if err != nil {
			return err
		}
	}

	if n.volume, err = d.Open(n.address, string(n.options.LogStore)); err != nil {
		return err
	}
	return stateError(offline.Upgrade(ctx, n.volume, n.logger))
}

// openState loads the state store and the Raft log, repairs the state store if it is corrupt, and
// opens the membership. It then syncs the directories, so that newly created files survive a crash.
func (n *Node) openState(ctx context.Context) (err error) {
	if n.stateRoot, err = n.volume.State(); err != nil {
		return err
	}
	if err := n.repairer.loadOrRepair(ctx); err != nil {
		return err
	}
	n.diskSpace = newSpaceMonitor(n)

	// Show the unapplied entries to the log's observer, n.fence. Replay applies nothing.
	if err := n.log.Replay(n.fsm.Applied()); err != nil {
		return err
	}
	if err := n.openMembership(); err != nil {
		return err
	}

	if dir, isDirectory := n.volume.(disk.Dir); isDirectory {
		datadir.KeepOwner(dir.Path()) // a program that runs as root may drop its privileges after Start
	}
	return n.volume.SyncDirEntries()
}

// loadState opens the current state store and the Raft log, and checks that there is no gap between
// them.
func (n *Node) loadState() error {
	store, err := storage.OpenCurrent(n.stateRoot, n.options.StateOptions)
	if err != nil {
		return stateError(err)
	}
	for _, truncation := range store.TruncatedFiles() {
		n.warn(truncation, "state store has a torn tail; replaying the Raft log")
	}

	machine, err := newStateMachine(store, statemachine.Config{
		OnClusterID:  n.clusterIDApplied,
		OnMembership: n.membershipChanged,
		OnFailure:    n.life.Fail,
		Levels:       n.options.levels,
		OnLevel:      n.levelRaised,
		OnDamage:     n.damage.report,
	})
	if err == nil && n.log == nil { // the log is already open when the state is reloaded after a repair
		err = n.openLog()
	}
	if err != nil {
		return errors.Join(stateError(err), store.Close())
	}

	n.snapshots = newSnapshotStore(snapshot.Config{
		Machine:      machine,
		Log:          n.log,
		Root:         n.stateRoot,
		OnOutrun:     n.warnOfOutrunTransfer,
		StateOptions: n.options.StateOptions,
		ChunkSize:    n.options.TransferChunkSize,
		Rate:         n.options.TransferRate,
	}, n.emit)
	n.fsm = &fsm{
		Machine:        machine,
		ctx:            n.life.Context,
		snapshots:      n.snapshots,
		latencyHistory: &n.slowRequests.history,
		isLeader:       n.raft.IsLeader,
		// a leader that applies nothing for twice as long counts as hung
		longestPause: min(2*n.options.HeartbeatTimeout, time.Second),
	}

	if err := disk.CheckContinuity(store, n.log); err != nil {
		return fmt.Errorf("%s: %w", n.options.Dir, err)
	}
	return nil
}

// openLog opens the Raft log. The log passes its entries to n.fence, which looks for admissions:
// entries that make a new process the current one at a member's address. The node then closes its
// connections with the process that was replaced.
func (n *Node) openLog() (err error) {
	n.fence = membership.NewFence(func() {
		if n.network != nil { // nil while Start reads the log
			n.network.CloseReplaced()
		}
	})

	retention := n.options.retention()
	retention.Followers = n.followers
	n.log, err = raftlog.Open(n.volume.Raft, raftlog.Config{
		Retention:       retention,
		Observer:        n.fence,
		Leads:           n.raft.IsLeader,
		OnlyVoter:       n.raft.IsOnlyVoter,
		MayTruncate:     n.mayTruncate,
		Stored:          n.raft.Transport.Stored,
		Failed:          n.life.Fail,
		GoroutineExited: n.failAndMuteRaft,
	})
	return err
}

// startBackground starts the node's background goroutines.
func (n *Node) startBackground() {
	n.life.Tasks.Go(n.replica.Run)
	n.life.Tasks.Go(n.watchReady)
	n.failureWatcher.Go(n.watchFailure)
	n.life.Tasks.Go(func() { n.member.Run(n.life.Context) })
	n.life.Tasks.Go(n.warnWhileWaiting)
	n.life.Tasks.Go(n.watchLevel)
	n.life.Tasks.Go(n.diskSpace.run)
	n.life.Tasks.Go(n.watchDirectory)
	n.life.Tasks.Go(n.watchHungDisk)
	n.life.Tasks.Go(n.damage.run)
	n.life.Tasks.Go(n.damage.scrub)
	n.life.Tasks.Go(func() { n.admin.Run(n.life.Context, &n.placementController, n.damage.handover) })
	n.life.Tasks.Go(n.watchCertificates)
	n.life.Tasks.Go(n.storeInitialPlacement)
}

// DB returns a new handle to the replicated database, served by this node. Closing the handle
// affects neither the node nor handles from other calls of DB.
func (n *Node) DB() *DB {
	// The empty caller is the node's own process, which has full access.
	fullAccess := n.database.As("", &n.database.ProcessViews)
	return newDB(&local{Handle: fullAccess, n: n}, n.shared, n.options)
}

// wrap returns an [*Error] for the operation op on this node. kind is a sentinel error, or nil.
func (n *Node) wrap(op string, kind, err error) error {
	return &Error{Op: op, Node: n.address, Kind: kind, Err: errs.ExplainTimeout(err, errs.ThisProcess)}
}

// wrapIfError is like wrap, but returns nil if err is nil. It also makes the error match the public
// sentinel errors and, if ctx caused it, the errors of ctx.
func (n *Node) wrapIfError(ctx context.Context, op string, err error) error {
	if err == nil {
		return nil
	}
	return n.wrap(op, nil, errs.MatchContext(ctx, stateError(err)))
}
