package skiff

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/node/server"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/storage"
)

// Network lets several nodes in one process share a port (multi-Raft). Each node belongs to a
// different group: an independent cluster with its own members, leader, data and permissions. The
// other members of a group run in other processes, on shared or dedicated ports.
//
// The nodes share the listener, the certificate, and the client limits, of which one node can use
// at most half. Each node always accepts at least one client. Each connection belongs to one group.
// A Network is safe for concurrent use.
type Network struct {
	address    string // without a group
	options    NetworkOptions
	logger     *slog.Logger
	logHandler *logutil.AsyncHandler // backs logger
	security   *secure.Layer         // nil without TLS
	listenAddr net.Addr              // the listener's address
	port       *rpc.Port
	memory     *server.Shared       // the ClientMemory budget that all nodes share
	logLimiter logutil.RepeatFilter // for messages about the process

	mu     sync.Mutex
	closed bool
	nodes  map[string]*Node // the starting and running nodes, by address
}

// NetworkOptions configures a [Network]. The fields and their defaults are the same as in
// [Options]. MaxClients and ClientMemory apply to all nodes together.
type NetworkOptions struct {
	Listen       []string
	TLS          *TLS // the Network keeps the pointer; do not modify the struct
	Insecure     bool
	Transport    Transport
	Logger       *slog.Logger // for records that belong to no node, such as a refused connection
	MaxClients   int
	ClientMemory int64
}

// defaultPort is used if the address of a Network has no port.
const defaultPort = "9163"

// NewNetwork listens at addr, where other nodes and clients reach this process. The address is
// host:port or a multiaddr, as for [New]. The port defaults to 9163. Connections are refused until
// nodes with [Options.Network] are running. The caller must close the Network after its nodes have
// stopped.
//
// The error is an [*OptionError] that names the invalid option, or an [*Error] if the port cannot
// be opened.
func NewNetwork(addr string, o NetworkOptions) (*Network, error) {
	canonical, err := address.Canonical(address.WithPort(addr, defaultPort))
	if err != nil {
		return nil, &OptionError{"address", err.Error()}
	}
	if _, group := address.SplitGroup(canonical); group != "" || strings.HasPrefix(canonical, "/unix/") {
		return nil, &OptionError{"address", fmt.Sprintf("%q is not a TCP address without a group", addr)}
	}

	// Reuse a node's defaults and validation. InMemory is a placeholder that lets the validation pass.
	opts := Options{
		InMemory:     true,
		Listen:       o.Listen,
		TLS:          o.TLS,
		Insecure:     o.Insecure,
		Transport:    o.Transport,
		Logger:       o.Logger,
		MaxClients:   o.MaxClients,
		ClientMemory: o.ClientMemory,
	}.withDefaults(canonical)
	if err := opts.validate(); err != nil {
		return nil, err
	}

	n := &Network{
		address:    canonical,
		nodes:      map[string]*Node{},
		logHandler: logutil.NewAsyncHandler(opts.Logger.Handler()),
		memory:     server.NewShared(opts.ClientMemory),
	}
	n.logger = slog.New(n.logHandler).With("network", canonical)
	n.options = NetworkOptions{
		Listen:       opts.Listen,
		TLS:          opts.TLS,
		Insecure:     opts.Insecure,
		Transport:    opts.Transport,
		Logger:       opts.Logger,
		MaxClients:   opts.MaxClients,
		ClientMemory: opts.ClientMemory,
	}

	ctx, cancel := context.WithTimeout(context.Background(), opts.RequestTimeout)
	defer cancel()
	var l net.Listener
	if n.security, l, err = opts.listen(ctx, canonical, n.logger); err != nil {
		return nil, &Error{Op: "open network", Node: canonical, Err: err}
	}
	n.listenAddr = l.Addr()

	n.port = rpc.NewPort(rpc.PortConfig{
		Address:        canonical,
		Listener:       l,
		Timeout:        opts.RPCTimeout,
		Security:       n.security,
		Shared:         true,
		MaxClients:     opts.MaxClients,
		LargestRequest: maxClientMessage,
		Logger:         n.logger,
		Warn: func(err error, msg string, args ...any) {
			n.logger.Warn(msg, append([]any{"err", err}, args...)...)
		},
	})
	n.port.Serve()
	return n, nil
}

// Address returns the address of this process's node in a group. Pass it to [New]; other nodes and
// clients dial the same address. A group name has up to 63 lower-case letters, digits, '-', '_' and
// '.', and starts with a letter or digit. The name "" means no group. Versions of Skiff without
// groups can reach only that node.
func (n *Network) Address(group string) string { return address.WithGroup(n.address, group) }

// Close closes the port. If nodes are still using it, Close does nothing and returns an error that
// lists them.
func (n *Network) Close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.nodes) > 0 {
		return &Error{
			Op:   "close network",
			Node: n.address,
			Err: fmt.Errorf("nodes are still running; stop them first: %s",
				strings.Join(slices.Sorted(maps.Keys(n.nodes)), ", ")),
		}
	}
	if n.closed {
		return nil
	}

	n.closed = true
	err := n.port.Close()
	n.logHandler.Flush(time.Second)
	if err != nil {
		return &Error{Op: "close network", Node: n.address, Err: err}
	}
	return nil
}

// maxOpenFiles returns how many open files a node on a Network may need: a fixed number for its log
// and its member connections, plus the SSTables that goleveldb keeps open.
func (o *Options) maxOpenFiles() int {
	return descriptors.PerNode + max(o.StateOptions.OpenFilesCacheCapacity, 0)
}

// register adds a starting node. It fails if the Network is closed, the address is taken, or the
// process's open file limit is too low for another node.
func (n *Network) register(node *Node) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.closed:
		return errors.New("the node's Network is closed; create a new Network")
	case n.nodes[node.address] != nil:
		return errors.New("another node runs at this address on the same Network; stop it first")
	}

	files := node.options.maxOpenFiles()
	for _, other := range n.nodes {
		files += other.options.maxOpenFiles()
	}
	isFirstNode := len(n.nodes) == 0
	if limit := descriptors.Plan().Tables; files > limit && !isFirstNode {
		return fmt.Errorf("%d nodes need %d open files, but this process has only %d available for them; raise its limit (ulimit -n): %w",
			len(n.nodes)+1, files, limit, syscall.EMFILE)
	}

	n.nodes[node.address] = node
	_, group := address.SplitGroup(node.address)
	n.port.Expect(group) // dialers are told to retry until the node serves
	return nil
}

// unregister removes a node that has closed its connections. It does nothing if register has
// failed.
func (n *Network) unregister(node *Node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes[node.address] == node {
		delete(n.nodes, node.address)
		_, group := address.SplitGroup(node.address)
		n.port.Remove(group)
	}
}

// withNetworkSettings returns a node's options with the settings of its Network filled in, if it
// has a Network.
func (o Options) withNetworkSettings(addr string) (Options, error) {
	if o.Network == nil {
		return o, nil
	}
	if withoutGroup, _ := address.SplitGroup(addr); withoutGroup != o.Network.address {
		return o, &OptionError{"address",
			fmt.Sprintf("%s is not on the Network at %s; use Network.Address", addr, o.Network.address)}
	}
	for _, f := range []struct {
		field string
		set   bool
	}{
		{"Listen", len(o.Listen) > 0},
		{"TLS", o.TLS != nil},
		{"Insecure", o.Insecure},
		{"Transport", o.Transport != nil},
		{"MaxClients", o.MaxClients != 0},
		{"ClientMemory", o.ClientMemory != 0},
	} {
		if f.set {
			return o, &OptionError{f.field, "must be set in NetworkOptions instead, because the node has a Network"}
		}
	}

	shared := o.Network.options
	o.Listen = shared.Listen
	o.TLS = shared.TLS
	o.Insecure = shared.Insecure
	o.Transport = shared.Transport
	// One node may use at most half of the Network's client limits.
	o.MaxClients = (shared.MaxClients + 1) / 2
	o.ClientMemory = max(shared.ClientMemory/2, minClientMemory)

	state := smallStateOptions()
	if o.StateOptions != nil {
		*state = *o.StateOptions
	}
	if state.OpenFilesCacheCapacity == 0 {
		state.OpenFilesCacheCapacity = min(opt.DefaultOpenFilesCacheCapacity, descriptors.Plan().TablesPerGroup())
	}
	o.StateOptions = state
	return o, nil
}

// checkGroup returns an error if Peers or Join lists a member of a different group. The node would
// join that group's cluster, and its clients would see the wrong data. A node with MovedFrom is
// exempt, because it may still refer to its former group.
func (o *Options) checkGroup(addr string) error {
	_, ownGroup := address.SplitGroup(addr)
	if ownGroup == "" || o.MovedFrom != "" {
		return nil
	}
	for _, list := range []struct {
		field     string
		addresses []string
	}{{"Peers", o.Peers}, {"Join", o.Join}} {
		for i, a := range list.addresses {
			if _, group := address.SplitGroup(a); group != "" && group != ownGroup {
				return &OptionError{fmt.Sprintf("%s[%d]", list.field, i),
					fmt.Sprintf("%s is not in the same group as %s; each group is a separate database", a, addr)}
			}
		}
	}
	return nil
}

// smallStateOptions returns the default state store options for a node that shares its process with
// other nodes.
func smallStateOptions() *opt.Options {
	o := storage.Defaults()
	o.WriteBuffer = 1 << 20
	o.BlockCacheCapacity = 8 << 20
	o.OpenFilesCacheCapacity = 0 // withNetworkSettings derives it from the open file limit
	o.CompactionTableSize /= 8
	o.CompactionTotalSize /= 8
	return o
}
