package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/daemon"
	"github.com/skiffdb/skiff/internal/addon/groupopts"
	"github.com/skiffdb/skiff/internal/addon/httputil"
	"github.com/skiffdb/skiff/internal/base/descriptors"
)

// checkGroups validates a command line with --group, which runs one node for each of several Raft
// groups on one port. It returns the canonical form of addr, and canonicalizes the addresses in o.
func checkGroups(addr string, groups []string, o *skiff.Options) (_ string, err error) {
	for i, group := range groups {
		if err := groupopts.CheckName(group); err != nil {
			return "", cli.Usagef("--group: %w", err)
		}
		if slices.Contains(groups[:i], group) {
			return "", cli.Usagef("--group names %s twice", group)
		}
	}

	if addr, *o, err = groupopts.Check(addr, *o); err != nil {
		return "", cli.Usagef("with --group: %w", err)
	}

	if o.Dir != "" {
		err = groupopts.CheckDir(o.Dir)
	}
	if errors.Is(err, groupopts.ErrOneNode) { // --dir holds the data of a node without --group
		return "", cli.Usagef("with --group: %w", err)
	}
	return addr, err
}

// groupServer runs this process's node of one Raft group (--group).
type groupServer struct {
	nodeServer
	name    string
	node    atomic.Pointer[skiff.Node] // for probes; nil while no node is running
	removed atomic.Bool                // the node was removed from its cluster
	failed  atomic.Bool                // the node failed, and a restart would not help
}

// serveGroups runs one node per group, all on one port. common holds the settings that all groups
// share. It returns when ctx is done, or when every group's node has been removed from its cluster
// or has failed permanently. The error joins the errors of all failed groups.
func serveGroups(ctx context.Context, common nodeServer, names []string, httpOptions *daemon.HTTPOptions) (err error) {
	o := common.options
	network, err := skiff.NewNetwork(common.address, groupopts.Network(o))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, network.Close()) }()

	groups := newGroupServers(common, network, names, httpOptions.WebUI)
	for _, g := range groups {
		if err := g.checkOptions(); err != nil {
			return err // a wrong option is reported once, not for each group
		}
	}

	server, err := httpOptions.Listen(common.e, groupsHandler(httpOptions, groups), o.TLS)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Close()) }()

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	errs := make([]error, len(groups))
	var running sync.WaitGroup
	for i, g := range groups {
		running.Go(func() {
			errs[i] = g.run(ctx)
			if descriptors.Exhausted(errs[i]) {
				stop() // too few file descriptors for this many groups
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

// newGroupServers returns a server for each group. systemd is told that the process is ready once
// every group is ready, removed or permanently failed.
func newGroupServers(
	common nodeServer, network *skiff.Network, names []string, webUI func(*skiff.Node) http.Handler,
) []*groupServer {
	var unready atomic.Int64 // groups that have not called notifyReady yet
	unready.Store(int64(len(names)))
	common.notifyStopping = sync.OnceFunc(func() { daemon.NotifyService(common.e, daemon.ServiceStopping) })

	groups := make([]*groupServer, len(names))
	for i, name := range names {
		g := &groupServer{nodeServer: common, name: name}
		g.address = network.Address(name)
		g.options = groupopts.Group(common.options, network, name)
		g.used = new(usedDir)
		g.monitor = &monitor{handlerOf: webUI}
		g.publish = func(node *skiff.Node) (func() error, error) {
			g.node.Store(node)
			return func() error { g.node.Store(nil); return nil }, nil
		}
		g.notifyReady = sync.OnceFunc(func() {
			if unready.Add(-1) == 0 {
				daemon.NotifyService(g.e, daemon.ServiceReady)
			}
		})
		groups[i] = g
	}
	return groups
}

// run serves the group until ctx is done or the node is removed from its cluster. Neither is an
// error, but a failure during shutdown is returned.
func (g *groupServer) run(ctx context.Context) error {
	err := keepServing(ctx, g.e, g.address, g.serve)
	alreadyRemoved := errors.Is(err, skiff.ErrNodeRemoved) // removed before this start; not a failure
	if err != nil && !alreadyRemoved {
		if ctx.Err() == nil {
			fmt.Fprintf(g.e.Stderr, "failed %s: %v\n", g.address, err)
			g.failed.Store(true)
			g.notifyReady() // so that this group does not block readiness
		}
		return fmt.Errorf("group %s: %w", g.name, err)
	}

	// If keepServing returns nil while ctx is live, the running node was removed from its cluster.
	if alreadyRemoved || ctx.Err() == nil {
		g.removed.Store(true)
		g.notifyReady()
	}
	if alreadyRemoved {
		fmt.Fprintf(g.e.Stderr, "removed %s: %v\n", g.address, err)
	}
	return nil
}

// groupsHandler serves the web UIs and metrics of all groups, and probes that cover them all.
// Metrics get a "group" label.
func groupsHandler(o *daemon.HTTPOptions, groups []*groupServer) http.Handler {
	mux, private := o.Mux(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var all []prometheus.Collector
		for _, g := range groups {
			if node := g.monitor.node(); node != nil && !g.removed.Load() {
				for _, c := range daemon.CollectorsOf(node) {
					all = append(all, prometheus.WrapCollectorWith(prometheus.Labels{"group": g.name}, c))
				}
			}
		}
		daemon.MetricsHandler(all...).ServeHTTP(w, r)
	}))

	addGroupUIs(private, groups)
	for path, probe := range daemon.Probes {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			ok, text := probeGroups(groups, probe)
			if httputil.LacksCertificate(r) {
				text = anonymousProbeText(ok)
			}
			daemon.AnswerProbe(w, ok, text)
		})
	}
	return mux
}

// probeGroups runs the check of /healthz or /readyz on all groups. The text has a line for each.
func probeGroups(groups []*groupServer, check func(daemon.ProbeTarget) (bool, string)) (allOK bool, text string) {
	allOK = true
	lines := make([]string, len(groups))
	for i, g := range groups {
		ok, line := g.probe(check)
		allOK = allOK && ok
		lines[i] = g.name + ": " + line
	}
	return allOK, strings.Join(lines, "\n")
}

// anonymousProbeText is a probe's text for a TLS client without a certificate. Groups can be
// customers, so it reveals neither their names nor their number.
func anonymousProbeText(ok bool) string {
	if ok {
		return "ok"
	}
	return "not ok; the state of each group needs a client certificate"
}

// probe runs the check of /healthz or /readyz on this group's node. A removed group passes, so that
// it does not fail the probe of the whole process.
func (g *groupServer) probe(check func(daemon.ProbeTarget) (bool, string)) (ok bool, line string) {
	switch {
	case g.removed.Load():
		return true, string(skiff.StateRemoved)
	case g.failed.Load():
		return false, string(skiff.StateFailed)
	}
	if node := g.node.Load(); node != nil {
		return check(node)
	}
	return check(noNode{})
}

// noNode is the probe target for a node that has not started yet, or is waiting for a restart.
type noNode struct{}

func (noNode) State() skiff.State { return skiff.StateStopped }
func (noNode) Stats() skiff.Stats { return skiff.Stats{State: skiff.StateStopped} }
