package skiff

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/rpc/sockets"
)

// TLS encrypts connections, and admits only nodes and clients with a certificate of a trusted
// authority. Without it, everybody who can reach a node can read, write and remove members. The
// files are in PEM format, and are read again when they change.
//
// A member's certificate is for server and client authentication, and valid for the host of the
// member's address. A client's certificate is for client authentication only. It opens connections
// for clients, and no others. "skiff cert" makes both kinds. A process with a server's certificate of a
// trusted authority can become a member, so use an authority for the cluster alone, or MemberName.
//
// To replace an authority, first add the new one to CAFile on all nodes and clients. To add TLS to
// a running cluster, restart its nodes one by one with AllowPlain, and then again without it.
type TLS struct {
	CertFile, KeyFile string // the certificate of this node or client, with its key
	CAFile            string // the certificates of all trusted authorities

	// MemberName is a name for which the certificates of all members are valid. If it is empty, each
	// is valid for the host of its member's address. Use the same on all nodes and clients.
	MemberName string

	// AllowPlain accepts connections without TLS, too. A node or client with AllowPlain tries TLS
	// first, and connects without it to nodes that have none. [Stats.TLS] shows which members
	// still do so. The repair of a damaged state never falls back to plaintext.
	AllowPlain bool
}

// TLSMode is whether a node uses [TLS].
type TLSMode string

// The modes, in the order in which a running cluster gets TLS.
const (
	TLSNone     TLSMode = "none"
	TLSOptional TLSMode = "optional" // see [TLS.AllowPlain]
	TLSRequired TLSMode = "required"
)

func (t *TLS) mode() TLSMode {
	switch {
	case t == nil:
		return TLSNone
	case t.AllowPlain:
		return TLSOptional
	}
	return TLSRequired
}

// layer reads the files. It returns nil for a nil TLS.
func (t *TLS) layer() (*secure.Layer, error) {
	if t == nil {
		return nil, nil
	}
	return secure.New(secure.Config(*t))
}

func (t *TLS) validate() error {
	if t == nil {
		return nil
	}
	for _, file := range []struct{ field, name string }{{"CertFile", t.CertFile}, {"KeyFile", t.KeyFile}, {"CAFile", t.CAFile}} {
		if file.name == "" {
			return &OptionError{"TLS." + file.field, "is empty; name a file in PEM format"}
		}
	}
	return nil
}

// Transport opens listeners and connections. Implement it to use an in-memory network, for example,
// instead of TCP and unix sockets. Both methods may be called concurrently. [TLS] works with any
// transport.
type Transport interface {
	// Listen opens a listener. The context bounds the call, not the listener's life.
	Listen(ctx context.Context, address multiaddr.Multiaddr) (net.Listener, error)

	// Dial opens a connection. It must resolve a DNS name on each call, since a node may return
	// with another IP address. The context bounds the call, not the connection's life.
	Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error)
}

// listen creates everything that connects the node with others, and opens its listener unless the node has a Network. It
// accepts no connection before serve.
func (n *Node) listen(ctx context.Context) (err error) {
	config := rpc.Config{
		Address: n.address, Transport: n.options.Transport,
		Timeout: n.options.RPCTimeout, Silence: 2 * n.raftIdle(),
		MaxClients: n.options.MaxClients, LargestRequest: maxClientMessage,
		Node: n.member.Copies, Services: n.services, Founders: n.member.Joining.Founders,
		Observe: n.emitConnection, Warn: n.warn, Logger: n.logger, Cause: contextError,
	}
	if network := n.options.Network; network != nil {
		n.security, config.Port = network.security, network.port
		n.warnIfLocal(network.bound)
	} else {
		n.security, config.Listener, err = n.options.listen(ctx, n.address, n.logger)
		if err != nil {
			return err
		}
		config.Security = n.security
		n.warnIfLocal(config.Listener.Addr())
	}
	n.network = rpc.New(config)
	n.peers = n.network.NewPool(n.options.InactivityTimeout)
	return nil
}

// listen reads the certificate of the member at an address, and opens its listener. The result is nil without TLS.
func (o *Options) listen(ctx context.Context, addr string, logger *slog.Logger) (*secure.Layer, net.Listener, error) {
	security, err := o.TLS.layer()
	if err != nil {
		return nil, nil, err
	}
	if security != nil {
		if err := security.Identify(addr); err != nil {
			return nil, nil, &OptionError{"TLS.CertFile", err.Error()}
		}
	}
	l, err := sockets.ListenAll(ctx, o.Transport.Listen, o.Listen)
	if err != nil {
		return nil, nil, err
	}
	if security == nil && slices.ContainsFunc(o.Listen, func(a string) bool { return !address.IsLocal(a) }) {
		logger.Warn("everybody who can reach this node can read, write and remove members, see Options.TLS")
	} else if security.AllowsPlain() && security != nil {
		logger.Warn("connections without TLS are still accepted, see TLS.AllowPlain")
	}
	return security, l, nil
}

// warnIfLocal warns if the node listens at its host name, this name leads to the loopback interface only, and the node needs other
// machines. Debian and Ubuntu have such a name in /etc/hosts. The node must not listen on more by itself: without TLS, that opens it.
func (n *Node) warnIfLocal(bound net.Addr) {
	tcp, ok := bound.(*net.TCPAddr)
	host, o := address.Host(n.address), n.options
	if !ok || !tcp.IP.IsLoopback() || address.IsLocal(n.address) || len(o.Listen) != 1 || address.Host(o.Listen[0]) != host {
		return
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return
	}
	elsewhere := func(a string) bool { return !address.IsLocal(a) && address.Host(a) != host }
	if o.Discover != nil || slices.ContainsFunc(slices.Concat(o.Peers, o.Join), elsewhere) {
		n.warn(fmt.Errorf("%s is %s on this machine, so no other one can reach it: add --listen :%d", host, tcp.IP, tcp.Port), "this node listens on the loopback interface only")
	}
}

// serve accepts connections, and starts the background work. Requests fail with ErrNotRunning until the node has started.
func (n *Node) serve(context.Context) error {
	n.network.Serve()
	n.watch() // only now: a leader that is asked for a place connects to this node before it answers
	return nil
}

// certificateCheck is the interval at which a node checks its own certificate. A Warning is repeated
// after a day.
const certificateCheck = 30 * time.Second

// watchCertificates emits a Warning before the node's certificate ends, or if changed files cannot be
// used. It also ends what the certificate of a former member or a revoked access token was allowed.
func (n *Node) watchCertificates() {
	if n.security == nil {
		return
	}
	ticker := time.NewTicker(certificateCheck)
	defer ticker.Stop()
	var warned logutil.RepeatFilter
	for until := n.security.Until(); ; {
		if err := n.security.Check(); err != nil && warned.First(err.Error(), 24*time.Hour) {
			n.warn(err, "TLS certificate")
		}
		if now := n.security.Until(); !now.Equal(until) {
			until = now
			n.logger.Info("new certificate in use", "until", until)
		}
		select {
		case <-ticker.C:
		case <-n.distrust:
			n.clients.Distrust()
		case <-n.life.Context.Done():
			return
		}
	}
}

// raftIdle returns the time after which an idle connection of raft is closed. A request may take
// RPCTimeout.
func (n *Node) raftIdle() time.Duration {
	return max(n.options.InactivityTimeout, n.options.RPCTimeout)
}

// emitConnection emits the event for a change of a connection.
func (n *Node) emitConnection(e rpc.Event) {
	switch e.Kind {
	case rpc.Connected:
		n.emit(Connected{Peer: e.Peer})
	case rpc.Disconnected:
		n.emit(Disconnected{Peer: e.Peer})
	case rpc.Reconnecting:
		n.emit(Reconnecting{Peer: e.Peer, Try: e.Try})
	case rpc.Failed:
		n.emit(PeerFailed{Peer: e.Peer, Err: e.Err})
	case rpc.Pinged:
		n.emit(RPCLatency{Peer: e.Peer, Duration: e.Took})
	}
}
