package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/daemon"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/lifecycle"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

const serveHelp = `Run a node at ADDRESS, a HOST:PORT or multiaddr that the other nodes can reach. On SIGINT, SIGTERM
or SIGHUP the node transfers its leadership and stops. A second SIGINT or SIGTERM exits at once,
which is also safe. The command also exits when the node is removed from its cluster.

Bootstrap: give all initial members the same --peer list and empty directories. All of them must
answer once. With --join SOURCE --expect N, N empty nodes that discover each other bootstrap a
cluster, and later ones join it. "mdns:NAME" also announces the node in the local network. Later
starts use the membership in the data directory. A new node without these flags runs alone. If its
config's "nodes", SKIFF_PEERS or SKIFF_JOIN name other nodes, confirm that with --peer ADDRESS.

Adding a node: start it with --join and the address of a member. Or start it with --await-join, wait
for its "waiting" line, and run "skiff join". A removed node is added again in the same way. With
both --peer and --join, the nodes in --peer bootstrap and the others join, so all can share one
command line. If a node's ADDRESS changes, give the previous one once as --moved-from.

Placement: the --placement flags are the cluster's initial policy, see "skiff placement". Give them
to all nodes that can vote. They have no effect once a policy was set or cleared.

Failures: if a full or broken disk stops the node, the command prints a "failed" line and restarts
the node until the disk works. If memory is short, it retries for a minute. If the node has diverged
from the cluster, the line says how to repair it, and the command waits for a signal. Meanwhile
--http keeps serving, and reports the state "failed". If the machine does not have the address yet,
or the certificate is not valid yet by its clock, the command warns and retries for five minutes.
If the data directory disappears, the command waits for it; only a new process accepts another one.

Sizes: a plain number is bytes. Units are accepted, as in 512KiB, 64MiB or 1G.

Groups: with --group, the command runs one node per group. Each group is a cluster of its own, with
a folder in --dir. All share ADDRESS, whose default port is 9163, as in --peer, --join and
--moved-from. Clients address a group as ADDRESS/GROUP. If a group fails or is removed from its
cluster, a "failed" or "removed" line names it, and the others continue.

A group's stored links and mirrors run only if --trusted-group names it, also if the group is part
of ADDRESS. They use the node's credentials and files, so the admins of a trusted group can reach
whatever the node can, including all other groups. Give all machines the same list.

Security: an ADDRESS that is not on the loopback interface needs TLS (see "skiff secret") or
--insecure. So does a data directory with roles, at any address.

The log goes to standard error. So does a "ready" line, once the cluster has a leader with a quorum.
Until then, warnings name the nodes that this node is waiting for.`

func NewServeCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve ADDRESS",
		Short: "Run a node",
		Long:  serveHelp,
		Example: `  skiff serve 127.0.0.1:9490 --dir data/n0
  skiff serve a.example:9490 --listen '[::]:9490' --dir /var/lib/skiff \
    --peer a.example:9490,b.example:9490,c.example:9490 \
    --secret-file cluster.secret
  skiff serve 127.0.0.1:9163 --dir data --group customers,orders`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.Usagef("name this node's address, as in: skiff serve 127.0.0.1:9490 --dir data")
			}
			if len(args) > 1 {
				return cli.Usagef("%d addresses are given, and a node has one: a list for a flag needs quotes if it has spaces",
					len(args))
			}
			return nil
		},
	}
	f := addServeFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return runServe(cmd, e, f, args[0]) }
	return cmd
}

// runServe runs the node, or the nodes of all groups, until the command's context is done.
func runServe(cmd *cobra.Command, e *cli.Env, f *serveFlags, address string) error {
	o, address, err := f.nodeOptions(e, address)
	if err != nil {
		return err
	}
	if f.events {
		e.Stdout = e.NewLog(e.Stdout, `{"Event":"Missing","Events":%d}`+"\n")
	}

	var announcing sync.WaitGroup
	defer announcing.Wait()
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	for _, name := range announcedNames(f.options.Join) {
		announcing.Go(func() { announce(ctx, e, name, address) })
	}

	f.http.Member, f.api.Member = address, address
	s := nodeServer{e: e, address: address, options: o, tls: o.TLS, events: f.events, used: new(usedDir)}
	s.trusted = f.trusted
	s.firstStartErr = f.firstStartError(e, cmd, address)
	return daemon.RetryDuringBoot(ctx, e, o.TLS, address, func() error {
		if len(f.groups) > 0 {
			return serveGroups(ctx, s, f.groups, f.http)
		}
		return serveNode(ctx, s, f.http, f.api)
	})
}

// serveNode runs one node, and restarts it after failures that may clear, such as a full disk. The
// --http server runs throughout. The --api server is closed while the node waits for a restart.
func serveNode(ctx context.Context, s nodeServer, httpOptions *daemon.HTTPOptions, api *daemon.APIOptions) (err error) {
	if err := s.checkOptions(); err != nil {
		return err // validate the options before opening a port
	}

	s.monitor = &monitor{handlerOf: httpOptions.Handler}
	s.publish = func(node *skiff.Node) (func() error, error) { return api.Publish(s.e, s.tls, node) }
	s.notifyReady = func() { daemon.NotifyService(s.e, daemon.ServiceReady) }
	s.notifyStopping = func() { daemon.NotifyService(s.e, daemon.ServiceStopping) }

	server, err := httpOptions.Listen(s.e, s.monitor, s.tls)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	return keepServing(ctx, s.e, s.address, s.serve)
}

// announcedNames returns the names of the "mdns:" sources in list. The node announces itself under
// these names in the local network.
func announcedNames(list []string) (names []string) {
	for _, item := range list {
		if rest, ok := strings.CutPrefix(item, "mdns:"); ok && address.IsSource(item) {
			name, _, _ := strings.Cut(rest, "/")
			names = append(names, name)
		}
	}
	return names
}

// announce announces a node by mDNS until ctx is done. If that fails, for example before DHCP has
// assigned an address, it warns once, and retries every five seconds.
func announce(ctx context.Context, e *cli.Env, name, address string) {
	for warned := false; ctx.Err() == nil; warned = true {
		err := discover.Announce(ctx, name, address)
		if ctx.Err() == nil && !warned {
			fmt.Fprintf(e.Stderr, "warning: %v; others find this node by its address only\n", err)
		}
		syncutil.Sleep(ctx, 5*time.Second)
	}
}

// nodeServer runs the node at one address. Each call of serve creates a new node.
type nodeServer struct {
	e       *cli.Env
	address string
	options skiff.Options
	tls     *skiff.TLS // for links, mirrors and HTTP; options.TLS is nil with --group
	events  bool       // print events
	trusted trustedGroups

	firstStartErr error // refuses the command line, but only if the node is new

	used *usedDir // shared by the copies that RetryDuringBoot runs
	// rejoin means that a removal counts as having happened before this process started.
	rejoin bool

	hasOtherMembers bool     // as of the latest node; only then can a restart repair it
	monitor         *monitor // tells the --http server which node to report on
	// publish exposes each new node, for example by the HTTP API, until the caller calls unpublish.
	publish func(*skiff.Node) (unpublish func() error, err error)
	// notifyReady and notifyStopping inform systemd. They may be called several times.
	notifyReady, notifyStopping func()
}

// errRemovedWhileDown means that a starting node has learned of its removal, and has recorded that
// in its data directory. Its next start joins the cluster again.
var errRemovedWhileDown = errors.New("was removed while it was down")

// serve is one attempt of keepServing. It reports whether a node started.
func (s *nodeServer) serve(ctx context.Context) (started bool, err error) {
	s.rejoin = !s.used.opened && s.mayRejoin()
	started, err = s.runNode(ctx)
	if errors.Is(err, errRemovedWhileDown) {
		fmt.Fprintf(s.e.Stderr, "warning: %s %v; joining again\n", s.address, err)
		s.rejoin = false
		_, err = s.runNode(ctx)
	}
	if err != nil {
		// A missing directory causes all kinds of errors. None may make the process exit, since
		// its supervisor would start another one, which accepts an empty directory.
		err = cmp.Or(s.checkDir(), err)
	}
	return started, err
}

// runNode creates a node, and runs it with its links and mirrors until ctx is done, or the node
// fails, is removed or needs a restart. It reports whether the node started.
func (s *nodeServer) runNode(ctx context.Context) (started bool, err error) {
	if err := s.checkDir(); err != nil {
		return false, err
	}

	e, o := s.e, s.options
	node, err := skiff.New(s.address, o)
	if err != nil {
		return false, err
	}

	makeCurrent := s.monitor.prepare(node) // --http shows the previous node until makeCurrent
	unpublish, err := s.publish(node)
	if err != nil {
		return false, errors.Join(err, node.Stop(ctx)) // never started, but Stop closes its subscriptions
	}
	defer func() { err = errors.Join(err, unpublish()) }()

	if s.events {
		var printer sync.WaitGroup
		subscription := node.Subscribe(eventBuffer)
		printer.Go(func() { printEvents(e, subscription) })
		defer printer.Wait()
	}

	defer func() { // mark a damaged state as repairable, so that keepServing restarts the node
		if damaged := node.Stats().Damage != ""; damaged && s.hasOtherMembers && errors.Is(err, skiff.ErrCorrupt) {
			err = fmt.Errorf("%w: %w", errRepairable, err)
		}
	}()

	switch err := s.startNode(ctx, node); {
	case err != nil && ctx.Err() != nil:
		return false, nil // stopped by a signal before the start was complete
	case err != nil:
		return false, err
	}
	makeCurrent()
	s.hasOtherMembers = len(node.Stats().Peers) > 1
	if o.AwaitJoin {
		fmt.Fprintf(e.Stderr, "waiting %s\n", node.Address())
	}

	jobsCtx, cancelJobs := context.WithCancel(ctx)
	var jobs sync.WaitGroup
	jobs.Go(func() { s.serveJobs(jobsCtx, node) })

	err = s.superviseNode(ctx, node)
	if ctx.Err() != nil {
		s.notifyStopping()
	}

	cancelJobs()
	jobs.Wait()
	stopCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lifecycle.StopTimeout(o.LeaveOnStop, o.Nonvoter))
	defer cancel()

	// The node has logged ErrStillVoter. As an exit status, it would cause a restart.
	if stopErr := node.Stop(stopCtx); !errors.Is(stopErr, skiff.ErrStillVoter) {
		err = errors.Join(err, stopErr)
	}
	return true, err
}

// waitReady is like Node.WaitReady, but keeps waiting after three errors: this node's data
// directory was rolled back (ErrRolledBack), this node is a single-node cluster that conflicts with
// another cluster, or a recovered cluster has superseded this one (both ErrPeersDisagree). The node
// must stay up so that the other nodes can see it.
// waitReady prints the error once, since it describes the repair.
func waitReady(ctx context.Context, e *cli.Env, node *skiff.Node) error {
	for reported := false; ; reported = true {
		err := node.WaitReady(ctx)
		if errors.Is(err, skiff.ErrNoLeader) && node.Err() != nil {
			return node.Err() // the node has no leader because it has stopped itself
		}

		// A leader can get ErrPeersDisagree only if it is the sole member of its cluster.
		alone := errors.Is(err, skiff.ErrPeersDisagree) && node.Leader() == node.Address()
		_, superseded := errors.AsType[*membership.SupersededError](err)
		keepWaiting := alone || superseded || errors.Is(err, skiff.ErrRolledBack)
		if !keepWaiting || ctx.Err() != nil || errors.Is(err, skiff.ErrFailed) {
			return err
		}

		if !reported {
			fmt.Fprintf(e.Stderr, "waiting %s: %v\n", node.Address(), err)
		}
		syncutil.Sleep(ctx, time.Second)
	}
}

// superviseNode prints the "ready" line once the node is ready, and then waits for a reason to stop
// it. It returns nil when ctx is done or the node is removed from its cluster, and an error when
// the node fails or needs a restart. If the node has diverged, it returns that error only once ctx
// is done.
func (s *nodeServer) superviseNode(ctx context.Context, node *skiff.Node) error {
	e := s.e

	// Until the node is ready, extend systemd's start timeout whenever the node makes progress.
	startupCtx, cancelStartup := context.WithCancel(ctx)
	var catchingUp sync.WaitGroup
	catchingUp.Go(func() {
		daemon.WhileCatchingUp(startupCtx, node, func() {
			s.confirmMember(node)
			daemon.NotifyService(e, daemon.ServiceExtendTimeout)
		})
	})
	err := waitReady(ctx, e, node)
	cancelStartup()
	catchingUp.Wait()

	if err == nil {
		s.confirmMember(node)
		s.used.remember() // a new cluster has its ID now
		fmt.Fprintf(e.Stderr, "ready %s\n", node.Address())
		s.notifyReady()
		err = s.awaitStop(ctx, node)
	}

	if errors.Is(err, skiff.ErrDiverged) {
		// A restart would fail again. While the process runs, "peers" and "checksum" can show the
		// reason.
		fmt.Fprintf(e.Stderr, "failed %s: %v\n", node.Address(), node.Err())
		<-ctx.Done()
		return node.Err()
	}

	removed := errors.Is(err, skiff.ErrNodeRemoved)
	if removed && s.rejoin && ctx.Err() == nil {
		return errRemovedWhileDown
	}
	if removed {
		fmt.Fprintf(e.Stderr, "removed %s\n", node.Address())
	}
	if removed || ctx.Err() != nil {
		err = nil // not a failure
	}
	return err
}

// confirmMember is called when the node is ready or catching up. If it does so as a member, a later
// removal stops it for good.
func (s *nodeServer) confirmMember(node *skiff.Node) {
	listed := slices.ContainsFunc(node.Stats().Peers, func(p skiff.Member) bool { return p.Address == node.Address() })
	if listed && node.Leader() != "" {
		s.rejoin = false
	}
}

// awaitStop waits for a reason to stop the node. It returns nil when ctx is done, the node's error
// if the node stopped itself, and errRepairable when a restart would repair the node.
func (s *nodeServer) awaitStop(ctx context.Context, node *skiff.Node) error {
	// A Joined event only wakes the loop, so that it updates s.hasOtherMembers.
	events := node.Subscribe(16, skiff.KindRepairable, skiff.KindJoined)
	defer events.Close()
	for {
		s.hasOtherMembers = s.hasOtherMembers || len(node.Stats().Peers) > 1
		select {
		case <-ctx.Done():
			return nil
		case <-node.Done():
			return node.Err()
		case e := <-events.C:
			if _, repairable := e.(skiff.Repairable); repairable {
				return errRepairable
			}
		}
	}
}
