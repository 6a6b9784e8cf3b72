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

// TLS configures mutual TLS. It encrypts connections, and accepts only nodes and clients that prove
// their identity. Without TLS, any process that can reach a node can read, write and remove members;
// see [Options.Insecure]. All files are reloaded when they change.
//
// Most clusters need only SecretFile, and their clients only a [DialOptions.TokenFile]. Certificate
// files in PEM format give each machine its own identity instead, from a certificate authority (CA).
//
// A member's certificate must allow server and client authentication, and be valid for the host in
// the member's address. A client's certificate allows client authentication only, and cannot be
// used to connect as a member. "skiff cert" creates both kinds. Any process with a server
// certificate from a trusted CA can become a member, so use a dedicated CA for the cluster, or set
// MemberName.
//
// To rotate the CA, first add the new CA to CAFile on all nodes and clients. To enable TLS on a
// running cluster, do one rolling restart with AllowPlain, and a second without it.
//
// A node emits a daily [Warning] in the last 14 days before its certificate expires. For a
// short-lived certificate, the warnings start in the last quarter of its lifetime. An open connection
// closes within 30 s once its CA is no longer trusted, or a client's certificate has expired.
type TLS struct {
	// SecretFile has the cluster's secret, from "skiff secret", and replaces the three files below.
	// Every process that has the secret is a member, with full access.
	//
	// The file has one secret per line, and the last is the newest. "#" starts a comment. Two
	// processes need to share only one secret. To rotate it, append a new secret on all nodes,
	// reissue the clients' tokens and certificates, and then delete the old line. CAFile may be set
	// too, to accept peers with certificate files during a migration.
	SecretFile string `json:",omitempty"`

	CertFile, KeyFile string // the certificate and private key of this node or client
	CAFile            string // the certificates of all trusted CAs

	// MemberName is a host name for which every member's certificate must be valid. If it is empty,
	// each certificate must be valid for the host in its member's address. Use the same value on
	// all nodes and clients.
	MemberName string

	// AllowPlain also accepts plaintext connections. A node or client with AllowPlain tries TLS
	// first, and falls back to plaintext for nodes without TLS. [Stats.TLS] shows which members
	// still allow plaintext. The repair of a corrupt state store never falls back to plaintext.
	AllowPlain bool
}

// TLSMode describes whether a node uses [TLS].
type TLSMode string

// The TLS modes, in the order in which a running cluster migrates to TLS.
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

// layer loads the certificate files, and returns the layer that secures connections with them. It
// returns nil if t is nil.
func (t *TLS) layer() (*secure.Layer, error) {
	if t == nil {
		return nil, nil
	}
	return secure.New(secure.Config(*t))
}

func init() {
	secure.RequiredBy = func(db any) bool {
		client, isClient := db.(*DB).owner.(*remote)
		return !isClient || !client.security.AllowsPlain()
	}
}

// newToken returns an access token for the cluster behind db; see [secure.Layer.NewToken].
func (db *DB) newToken() (string, error) {
	if client, ok := db.owner.(*remote); ok {
		return client.security.NewToken(), nil
	}

	n := db.owner.(*local).n
	if err := n.life.Begin(); err != nil { // Start sets n.security
		return "", err
	}
	defer n.life.Done()
	return n.security.NewToken(), nil
}

func (t *TLS) validate() error {
	switch {
	case t == nil:
		return nil
	case t.SecretFile != "" && (t.CertFile != "" || t.KeyFile != ""):
		return &OptionError{"TLS.SecretFile", "replaces CertFile and KeyFile; set either the secret or those files"}
	case t.SecretFile != "":
		return nil
	case t.CertFile == "" && t.KeyFile == "" && t.CAFile == "":
		return &OptionError{"TLS.SecretFile",
			`is empty; name a file from "skiff secret", or set CertFile, KeyFile and CAFile`}
	}

	for _, file := range []struct{ field, name string }{
		{"CertFile", t.CertFile},
		{"KeyFile", t.KeyFile},
		{"CAFile", t.CAFile},
	} {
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
	// Listen opens a listener. ctx applies to the call only, not to the listener's lifetime.
	Listen(ctx context.Context, address multiaddr.Multiaddr) (net.Listener, error)

	// Dial opens a connection. It must resolve DNS names on every call, because a node may come
	// back with a different IP address. ctx applies to the call only, not to the connection's
	// lifetime. If nothing listens at the address, the error should match syscall.ECONNREFUSED.
	// Followers then replace a crashed leader without waiting for [Timing.HeartbeatTimeout].
	Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error)
}

// listen creates the node's RPC endpoint and connection pool. It opens a listener unless the node
// has a Network. No connection is accepted until serve is called.
func (n *Node) listen(ctx context.Context) (err error) {
	config := rpc.Config{
		Address:   n.address,
		Transport: n.options.Transport,

		Timeout:        n.options.RPCTimeout,
		IdleTimeout:    2 * n.raftIdleTimeout(),
		MaxClients:     n.options.MaxClients,
		LargestRequest: maxClientMessage,

		Node:           n.member.RollbackDetector,
		Services:       n.services,
		InitialMembers: n.member.Bootstrapper.InitialMembers,

		Observe: n.emitConnection,
		Warn:    n.warn,
		Logger:  n.logger,
		Cause:   contextError,
	}

	if network := n.options.Network; network != nil {
		// The node shares the Network's port and certificate with other nodes.
		n.security = network.security
		config.Port = network.port
		n.warnIfLoopback(network.listenAddr)
	} else {
		n.security, config.Listener, err = n.options.listen(ctx, n.address, n.logger)
		if err != nil {
			return err
		}
		config.Security = n.security
		n.warnIfLoopback(config.Listener.Addr())
	}

	n.network = rpc.New(config)
	n.peers = n.network.NewPool(n.options.InactivityTimeout)
	return nil
}

// listen loads the certificate for the member at addr, and opens its listener. The returned Layer
// is nil without TLS.
func (o *Options) listen(ctx context.Context, addr string, logger *slog.Logger) (*secure.Layer, net.Listener, error) {
	if err := o.checkExposure(); err != nil {
		return nil, nil, err
	}

	security, err := o.TLS.layer()
	if err != nil {
		return nil, nil, err
	}
	if security != nil {
		// Identify fails if the other members would reject the certificate for this address.
		if err := security.Identify(addr); err != nil {
			return nil, nil, &OptionError{"TLS.CertFile", err.Error()}
		}
	}

	l, err := sockets.ListenAll(ctx, o.Transport.Listen, o.Listen)
	if err != nil {
		return nil, nil, err
	}

	if security != nil && security.AllowsPlain() {
		logger.Warn("connections without TLS are still accepted, see TLS.AllowPlain")
	}
	return security, l, nil
}

// checkExposure refuses a socket that other machines can reach without TLS, unless Insecure is set.
// A custom Transport decides by itself who can connect.
func (o *Options) checkExposure() error {
	if _, usesSockets := o.Transport.(sockets.Transport); !usesSockets || o.TLS != nil || o.Insecure {
		return nil
	}

	for _, a := range o.Listen {
		if !address.IsLocal(a) {
			return &OptionError{"TLS", fmt.Sprintf(
				"is not set, so anyone who can reach %s could read, write and remove members; "+
					`set TLS.SecretFile to a file from "skiff secret", or Insecure on a private network`, address.Short(a))}
		}
	}
	return nil
}

// warnIfLoopback warns if the node listens on a host name that resolves to a loopback address,
// although it has peers on other machines. Debian and Ubuntu map the host name to a loopback
// address in /etc/hosts. The node must not widen its listen address automatically, because that
// would expose a node without TLS.
func (n *Node) warnIfLoopback(bound net.Addr) {
	tcp, ok := bound.(*net.TCPAddr)
	if !ok || !tcp.IP.IsLoopback() || address.IsLocal(n.address) {
		return
	}

	o := n.options
	host := address.Host(n.address)
	listensOnOwnHost := len(o.Listen) == 1 && address.Host(o.Listen[0]) == host
	if !listensOnOwnHost {
		return // the user has chosen the listen address
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return // an IP address, not a host name
	}

	onOtherHost := func(a string) bool { return !address.IsLocal(a) && address.Host(a) != host }
	if o.Discover != nil || slices.ContainsFunc(slices.Concat(o.Peers, o.Join), onOtherHost) {
		n.warn(fmt.Errorf("%s resolves to %s on this machine, so other machines cannot reach the node: add --listen :%d",
			host, tcp.IP, tcp.Port),
			"this node listens on the loopback interface only")
	}
}

// serve accepts connections, and starts the background work. Requests fail with ErrNotRunning until
// the node has started.
func (n *Node) serve(context.Context) error {
	n.network.Serve()
	n.startBackground() // must follow Serve: the leader dials back before it answers a join request
	return nil
}

// certificateCheckInterval is the interval at which a node checks its own certificate. The same
// Warning is repeated once a day.
const certificateCheckInterval = 30 * time.Second

// watchCertificates emits a Warning before the node's certificate expires, or if changed
// certificate files cannot be loaded. It also disconnects clients that authenticated with a former
// member's certificate or a revoked access token.
func (n *Node) watchCertificates() {
	if n.security == nil {
		return
	}
	ticker := time.NewTicker(certificateCheckInterval)
	defer ticker.Stop()

	var warned logutil.RepeatFilter
	for expiry := n.security.Until(); ; { // a different expiry means that the certificate was replaced
		if err := n.security.Check(); err != nil && warned.First(err.Error(), 24*time.Hour) { // once a day
			n.warn(err, "problem with the TLS certificate")
		}
		if current := n.security.Until(); !current.Equal(expiry) {
			expiry = current
			n.logger.Info("new certificate in use", "until", expiry)
		}

		select {
		case <-ticker.C:
		case <-n.clientRecheck:
			n.clients.CloseRevokedConns()
		case <-n.life.Context.Done():
			return
		}
	}
}

// raftIdleTimeout returns the idle timeout of Raft connections. It is at least RPCTimeout, because
// a request may take that long.
func (n *Node) raftIdleTimeout() time.Duration {
	return max(n.options.InactivityTimeout, n.options.RPCTimeout)
}

// emitConnection converts a connection event of package rpc to a public event, and emits it.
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
	case rpc.HungUp: // not public
		n.raft.HungUp(e.Peer)
	}
}
