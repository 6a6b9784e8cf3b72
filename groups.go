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

// Network is a port that several nodes of a process share. Each of them belongs to another group: a cluster of its own,
// with its own members, leader, data and rights. Other nodes of a group run in other processes, on ports that they share
// with other groups or have for themselves.
//
// The nodes share the listener, the certificate, and the bounds for clients, of which one node can use at most half. A
// connection belongs to one group. Network is safe for concurrent use.
type Network struct {
	address  string // without a group
	options  NetworkOptions
	logger   *slog.Logger
	lines    *logutil.AsyncHandler // the handler of logger
	security *secure.Layer         // nil without TLS
	bound    net.Addr              // where it listens
	port     *rpc.Port
	memory   *server.Shared

	mu     sync.Mutex
	closed bool
	nodes  map[string]*Node // those that run, by their addresses
}

// NetworkOptions configures a [Network]. Fields are as in [Options], and the zero value of each field means the default
// there. MaxClients and ClientMemory are for all nodes together.
type NetworkOptions struct {
	Listen       []string
	TLS          *TLS
	Transport    Transport
	Logger       *slog.Logger // for what belongs to no node, such as a refused connection
	MaxClients   int
	ClientMemory int64
}

// defaultPort is the port of a Network whose address has none.
const defaultPort = "9163"

// NewNetwork listens at an address, by which other nodes and clients reach this process. It is host:port or a multiaddr,
// as for [New], and the port is 9163 if there is none. Connections are refused until nodes with [Options.Network] run.
// The caller must close the Network after its nodes have stopped.
//
// The error is an [*OptionError] that names the invalid option, or an [*Error] if the port cannot be opened.
func NewNetwork(addr string, o NetworkOptions) (*Network, error) {
	canonical, err := address.Canonical(address.WithPort(addr, defaultPort))
	if err != nil {
		return nil, &OptionError{"address", err.Error()}
	}
	if _, group := address.SplitGroup(canonical); group != "" || strings.HasPrefix(canonical, "/unix/") {
		return nil, &OptionError{"address", fmt.Sprintf("%q is not a TCP address without a group", addr)}
	}
	full := Options{
		InMemory: true, Listen: o.Listen, TLS: o.TLS, Transport: o.Transport, Logger: o.Logger,
		Limits: Limits{MaxClients: o.MaxClients, ClientMemory: o.ClientMemory},
	}.withDefaults(canonical)
	if err := full.validate(); err != nil {
		return nil, err
	}
	n := &Network{address: canonical, nodes: map[string]*Node{}, lines: logutil.NewAsyncHandler(full.Logger.Handler()), memory: server.NewShared(full.ClientMemory)}
	n.logger = slog.New(n.lines).With("network", canonical)
	n.options = NetworkOptions{full.Listen, full.TLS, full.Transport, full.Logger, full.MaxClients, full.ClientMemory}
	ctx, cancel := context.WithTimeout(context.Background(), full.RequestTimeout)
	defer cancel()
	var l net.Listener
	if n.security, l, err = full.listen(ctx, canonical, n.logger); err != nil {
		return nil, &Error{Op: "open network", Node: canonical, Err: err}
	}
	n.bound = l.Addr()
	n.port = rpc.NewPort(rpc.PortConfig{
		Address: canonical, Listener: l, Timeout: full.RPCTimeout, Security: n.security,
		Shared: true, MaxClients: full.MaxClients, LargestRequest: maxClientMessage, Logger: n.logger,
		Warn: func(err error, msg string, args ...any) { n.logger.Warn(msg, append([]any{"err", err}, args...)...) },
	})
	n.port.Serve()
	return n, nil
}

// Address returns the address of a group's node in this process, for [New]. Other nodes and clients use the same one. A
// name has up to 63 lower-case letters, digits, '-', '_' and '.', and begins with a letter or digit. The node without a
// group has the name "": only that one can be reached by versions of Skiff without groups.
func (n *Network) Address(group string) string { return address.WithGroup(n.address, group) }

// Close closes the port. While nodes use it, Close changes nothing and returns an error that names them.
func (n *Network) Close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.nodes) > 0 {
		return &Error{Op: "close network", Node: n.address, Err: fmt.Errorf("these nodes still run, stop them first: %s", strings.Join(slices.Sorted(maps.Keys(n.nodes)), ", "))}
	}
	if n.closed {
		return nil
	}
	n.closed = true
	err := n.port.Close()
	n.lines.Flush(time.Second)
	if err != nil {
		return &Error{Op: "close network", Node: n.address, Err: err}
	}
	return nil
}

// descriptors returns how many open files a node on a Network may need.
func (o *Options) descriptors() int {
	return descriptors.Always + max(o.StateOptions.OpenFilesCacheCapacity, 0)
}

// enter registers a node that starts. It returns an error if the process cannot have enough open files for one more.
func (n *Network) enter(node *Node) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.closed:
		return errors.New("its Network is closed; make a new one")
	case n.nodes[node.address] != nil:
		return errors.New("another node runs at this address on the same Network; stop it first")
	}
	files := node.options.descriptors()
	for _, other := range n.nodes {
		files += other.options.descriptors()
	}
	if most := descriptors.Plan().Tables; files > most && len(n.nodes) > 0 {
		return fmt.Errorf("%d nodes need %d open files, and this process has %d for them; raise its limit (ulimit -n): %w", len(n.nodes)+1, files, most, syscall.EMFILE)
	}
	n.nodes[node.address] = node
	_, group := address.SplitGroup(node.address)
	n.port.Expect(group)
	return nil
}

// leave is the inverse of enter, for a node that has closed its connections. It does nothing if enter has failed.
func (n *Network) leave(node *Node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.nodes[node.address] == node {
		delete(n.nodes, node.address)
		_, group := address.SplitGroup(node.address)
		n.port.Remove(group)
	}
}

// onNetwork returns the options of a node with what belongs to its Network.
func (o Options) onNetwork(addr string) (Options, error) {
	if o.Network == nil {
		return o, nil
	}
	if port, _ := address.SplitGroup(addr); port != o.Network.address {
		return o, &OptionError{"address", fmt.Sprintf("%s is not on the Network at %s; use Network.Address", addr, o.Network.address)}
	}
	for _, f := range []struct {
		field string
		set   bool
	}{
		{"Listen", len(o.Listen) > 0}, {"TLS", o.TLS != nil}, {"Transport", o.Transport != nil},
		{"MaxClients", o.MaxClients != 0}, {"ClientMemory", o.ClientMemory != 0},
	} {
		if f.set {
			return o, &OptionError{f.field, "belongs into NetworkOptions, since the node has a Network; leave it out here"}
		}
	}
	shared := o.Network.options
	o.Listen, o.TLS, o.Transport = shared.Listen, shared.TLS, shared.Transport
	o.MaxClients, o.ClientMemory = (shared.MaxClients+1)/2, max(shared.ClientMemory/2, minClientMemory)
	state := smallState()
	if o.StateOptions != nil {
		*state = *o.StateOptions
	}
	if state.OpenFilesCacheCapacity == 0 {
		state.OpenFilesCacheCapacity = min(opt.DefaultOpenFilesCacheCapacity, descriptors.Plan().OneOfMany())
	}
	o.StateOptions = state
	return o, nil
}

// checkGroup returns an error if the node in a group has members of another one in its options. It would join their
// cluster, and its clients would get other data. Only a node that moves may still name its former group.
func (o *Options) checkGroup(addr string) error {
	_, own := address.SplitGroup(addr)
	if own == "" || o.MovedFrom != "" {
		return nil
	}
	for _, list := range []struct {
		field string
		all   []string
	}{{"Peers", o.Peers}, {"Join", o.Join}} {
		for i, a := range list.all {
			if _, group := address.SplitGroup(a); group != "" && group != own {
				return &OptionError{fmt.Sprintf("%s[%d]", list.field, i), fmt.Sprintf("%s is of another group than %s, so it has another database", a, addr)}
			}
		}
	}
	return nil
}

// smallState returns the options for the state of a node that is one of many in its process.
func smallState() *opt.Options {
	o := storage.Defaults()
	o.WriteBuffer, o.BlockCacheCapacity, o.OpenFilesCacheCapacity = 1<<20, 8<<20, 0
	o.CompactionTableSize, o.CompactionTotalSize = o.CompactionTableSize/8, o.CompactionTotalSize/8
	return o
}
