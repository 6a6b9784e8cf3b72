package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Node is the node that owns an Endpoint. Its methods are called concurrently during handshakes.
type Node interface {
	// Self returns the node's cluster ID and identity.
	Self() HandshakeID

	// LoggedClusterID returns the cluster ID in the node's Raft log, which may not be committed
	// yet. The node sends this ID on Raft connections while Self has no ID. Peers that know the ID
	// reject Raft connections without one, and may be needed to commit the ID.
	LoggedClusterID() wire.ClusterID

	// Replaced reports whether a process is no longer the member at its address, because a newer
	// process replaced it or because it lost its data.
	Replaced(address string, remote HandshakeID) bool

	// Greeting returns the handshake data for a peer, other than the identity.
	Greeting(peer string) wire.Greeting

	// PrefaceReceived is called with the preface of each node that connects and passes
	// checkSecurity, and with the reply. It is called before the reply is sent, because the peer
	// may disconnect as soon as it reads the reply.
	PrefaceReceived(p wire.Preface, reply wire.PrefaceReply)

	// PeerConnected is called with a peer's identity and greeting after a successful handshake.
	// dialled is true if this node opened the connection.
	PeerConnected(peer string, remote HandshakeID, greeting wire.Greeting, dialled bool)
}

// HandshakeID is how a node or a client identifies itself in a handshake.
type HandshakeID struct {
	ClusterID wire.ClusterID // zero while unknown
	Identity  wire.Identity  // zero for a client
}

// carriesRaftData reports whether connections of kind k carry Raft RPCs or a complete state (a
// snapshot or a repair).
func carriesRaftData(k wire.Kind) bool {
	return k == wire.KindRaft || k == wire.KindSnapshot || k == wire.KindRepair
}

// listenerState is the input of checkPreface, other than the preface.
type listenerState struct {
	self           string         // the address of the listening node
	clusterID      wire.ClusterID // its cluster; zero while unknown
	initialMembers []string       // who may send Raft data while clusterID is zero; nil: any node
	replaced       bool           // a newer process has replaced the dialer
}

// checkPreface decides whether a node or a client may connect. If not, text explains the refusal.
func checkPreface(p wire.Preface, listener listenerState) (why wire.Refusal, text string) {
	refuse := func(why wire.Refusal, format string, args ...any) (wire.Refusal, string) {
		return why, fmt.Sprintf(format, args...)
	}

	switch ownCluster := listener.clusterID; {
	case p.To != listener.self && p.Kind != wire.KindClient:
		return refuse(wire.RefusedAddress, "this is %s, not %s; all have to use the address that it was started with",
			listener.self, p.To)
	case !ownCluster.IsZero() && !p.ClusterID.IsZero() && ownCluster != p.ClusterID:
		return refuse(wire.RefusedCluster, "%s belongs to cluster %s, not %s", listener.self, ownCluster, p.ClusterID)
	case !ownCluster.IsZero() && p.ClusterID.IsZero() && carriesRaftData(p.Kind):
		// The cluster ID is the first command that a cluster commits, so every member with
		// something to send has the ID, at least in its log. This dialer belongs to another
		// cluster, which was just bootstrapped by members that had lost their disks.
		return refuse(wire.RefusedCluster, "%s is in cluster %s, and %s has no cluster ID yet",
			listener.self, ownCluster, p.From)
	case ownCluster.IsZero() && listener.initialMembers != nil &&
		!slices.Contains(listener.initialMembers, p.From) && carriesRaftData(p.Kind):
		return refuse(wire.RefusedCluster, "%s has not joined a cluster yet, and does not list %s in Peers",
			listener.self, p.From)
	case listener.replaced:
		return refuse(wire.RefusedStale, "%s was replaced by a newer process", p.From)
	case p.Kind < wire.KindRaft || p.Kind > wire.KindRepair:
		return refuse(wire.RefusedOther, "%s does not support connections of %s", listener.self, p.Kind)
	}
	return wire.Accepted, ""
}

// answerPreface is the listener's side of the handshake. It registers an inbound connection, and
// replies to its preface, the dialer's first message. If it returns an error, it has closed the
// connection. secured is nil without TLS.
func (e *Endpoint) answerPreface(c net.Conn, secured *secure.Accepted, p wire.Preface) (*trackedConn, error) {
	defer e.pendingReplies.Add(-1)
	if e.pendingReplies.Add(1) > e.port.maxPendingReplies() {
		reply := wire.PrefaceReply{
			Refused: wire.RefusedNotReady,
			Message: "too many connections wait for the node's answer; its disk may hang",
		}
		return nil, errors.Join(fmt.Errorf("%w: %s", errs.ErrPeerRefused, reply.Message),
			wire.WritePrefaceReply(c, reply), c.Close())
	}

	t, err := e.track(c, peerInfo{})
	if err != nil {
		return nil, err
	}

	reply := e.checkSecurity(t, secured, p)
	if reply.Refused == wire.Accepted {
		reply = e.decideReply(t, p)
	}
	if err = wire.WritePrefaceReply(t, reply); err == nil && reply.Refused != wire.Accepted {
		err = fmt.Errorf("%w: %s: %s", errs.ErrPeerRefused, reply.Refused, reply.Message)
	}

	if err == nil && p.Kind != wire.KindClient {
		e.config.Node.PeerConnected(p.From, dialerOf(p).id, p.Greeting, false /* dialled */)
	}
	if err == nil {
		err = t.SetDeadline(time.Time{}) // clears the handshake's deadline
	}

	if err != nil {
		e.config.Logger.Debug("connection refused", "remote", t.RemoteAddr(), "err", err)
		_ = t.Close() // no request was accepted on it
	}
	return t, err
}

// decideReply accepts or refuses a dialer's handshake message (its preface), and returns the reply.
// It counts an accepted client toward the connection limit, and reports a node's preface to
// Node.PrefaceReceived.
func (e *Endpoint) decideReply(t *trackedConn, p wire.Preface) wire.PrefaceReply {
	self := e.config.Node.Self()
	reply := wire.PrefaceReply{ClusterID: self.ClusterID, Identity: self.Identity}

	var initial []string
	if e.config.InitialMembers != nil {
		initial = e.config.InitialMembers()
	}
	reply.Refused, reply.Message = checkPreface(p, listenerState{
		self:           e.config.Address,
		clusterID:      self.ClusterID,
		initialMembers: initial,
		replaced:       e.isStalePeer(dialerOf(p)),
	})

	if reply.Refused == wire.Accepted && p.Kind == wire.KindClient && !e.port.clients.admit(t) {
		reply.Refused = wire.RefusedOther
		reply.Message = fmt.Sprintf("%s has too many connections with clients, all in use, and takes no more (MaxClients)",
			e.config.Address)
	}

	if p.Kind != wire.KindClient {
		e.config.Node.PrefaceReceived(p, reply)
		reply.Greeting = e.config.Node.Greeting(p.From)
	}
	return reply
}

// sendPreface is the dialer's side of the handshake. It sends the preface, reads the reply, and
// returns the peer's identity. The error is ErrUnreachable or ErrPeerRefused.
func (d *dialer) sendPreface(
	ctx context.Context, c net.Conn, to string, kind wire.Kind,
) (remote HandshakeID, err error) {
	// Abort the handshake when ctx is done, by setting a deadline in the past.
	stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
	defer func() {
		// If stop returns false, the abort has started and the connection is unusable.
		switch {
		case stop() || errors.Is(err, errs.ErrPeerRefused):
		case ctx.Err() == context.DeadlineExceeded:
			err = errs.Unreachable(to, fmt.Errorf("%w: %w", ErrNoHandshake, d.cause(ctx)))
		default:
			err = errs.Unreachable(to, d.cause(ctx))
		}
	}()

	if err := wire.WritePreface(c, d.preface(to, kind, secure.TokenOf(c))); err != nil {
		return remote, errs.Unreachable(to, err)
	}

	reply, err := wire.ReadPrefaceReply(c)
	remote = HandshakeID{ClusterID: reply.ClusterID, Identity: reply.Identity}
	if err != nil {
		return remote, unreadableReplyError(to, err)
	}
	if err := refusalIn(reply, to); err != nil {
		return remote, err
	}

	// The peer has accepted this side. Now this side checks the peer.
	if d.endpoint == nil { // a client, or a node that is still starting
		return remote, d.checkCluster(to, reply.ClusterID)
	}
	if d.endpoint.isStalePeer(peerInfo{address: to, id: remote, kind: kind}) {
		return remote, fmt.Errorf("%w: %s: peer is not admitted, or was replaced by a newer process",
			errs.ErrPeerRefused, to)
	}

	d.endpoint.config.Node.PeerConnected(to, remote, reply.Greeting, true /* dialled */)
	return remote, nil
}

// unreadableReplyError classifies a failure to read the preface's reply from the peer at address to.
// It is ErrPeerRefused if a retry cannot help, and otherwise ErrUnreachable.
func unreadableReplyError(to string, err error) error {
	var version wire.ErrVersion
	switch {
	case errors.Is(err, wire.ErrBadMagic):
		return fmt.Errorf("%w: %s: the peer does not speak Skiff's protocol", errs.ErrPeerRefused, to)
	case errors.As(err, &version):
		return fmt.Errorf("%w: %s: %w", errs.ErrPeerRefused, to, err)
	case secure.Refused(err):
		err = fmt.Errorf("%w: %s does not accept this certificate: %w", errs.ErrPeerRefused, to, err)
		return turnedAway{problem.With(err, problem.Problem{Code: problem.CertificateRefused, Member: to})}
	}
	return errs.Unreachable(to, err)
}

// refusalIn returns nil if the peer at address to has accepted the connection for that address's group.
func refusalIn(reply wire.PrefaceReply, to string) error {
	switch reply.Refused {
	case wire.Accepted:
	case wire.RefusedCluster:
		return fmt.Errorf("%w by %s: %w: %s", errs.ErrPeerRefused, to, ErrOtherCluster, reply.Message)
	case wire.RefusedToken:
		return fmt.Errorf("%w by %s: %w: %s", errs.ErrPeerRefused, to, ErrToken, reply.Message)
	case wire.RefusedGroup: // treat like a closed port
		cause := "no such group, or it is stopped or restarting (see the node's log)"
		if _, group := address.SplitGroup(to); group == "" {
			cause = "the address needs a group"
		}
		return errs.Unreachable(to, withCause(problem.Unreachable, cause, reply.Message))
	case wire.RefusedNotReady:
		return errs.Unreachable(to, notConnected{withCause(problem.Unreachable, reply.Message, reply.Message)})
	default:
		err := fmt.Errorf("%w by %s: %s: %s", errs.ErrPeerRefused, to, reply.Refused, reply.Message)
		switch reply.Refused {
		case wire.RefusedTLS:
			err = problem.With(err, problem.Problem{Code: problem.TLSRequired, Member: to})
		case wire.RefusedMember:
			err = problem.With(err, problem.Problem{Code: problem.BadCertificate, Member: to, Detail: reply.Message})
		case wire.RefusedSecret: // not ErrToken: during a rotation, another node may trust that secret
			err = problem.With(err, problem.Problem{Code: problem.OutdatedToken, Member: to})
		}

		// A peer that requires TLS tells no plaintext dialer whether it is in a cluster.
		if reply.ClusterID.IsZero() && reply.Refused != wire.RefusedTLS {
			return err
		}
		return turnedAway{err}
	}
	return nil
}

// checkCluster returns an error if the node that accepted a client is not in the client's cluster.
// A node that has lost its data accepts all clients until it learns its cluster ID, and may end up
// in a new cluster.
func (d *dialer) checkCluster(to string, reported wire.ClusterID) error {
	switch expected := d.self().ClusterID; {
	case expected.IsZero() || expected == reported:
		return nil
	case reported.IsZero():
		return fmt.Errorf("%w: %s does not know its cluster yet", errs.ErrUnreachable, to)
	default:
		return fmt.Errorf("%w: %w: %s belongs to cluster %s, not %s",
			errs.ErrPeerRefused, ErrOtherCluster, to, reported, expected)
	}
}

// preface returns the handshake message that opens a connection to a node.
func (d *dialer) preface(to string, kind wire.Kind, token string) wire.Preface {
	self := d.self()
	p := wire.Preface{
		Kind:      kind,
		ClusterID: self.ClusterID,
		Identity:  self.Identity,
		From:      d.from,
		To:        to,
		Token:     token,
		As:        d.as,
	}
	if d.endpoint == nil { // a client, or a node that is still starting
		return p
	}

	p.From = d.endpoint.config.Address
	p.Greeting = d.endpoint.config.Node.Greeting(to)
	if p.ClusterID.IsZero() && carriesRaftData(kind) {
		// Peers refuse such a connection without a cluster ID, so send the one in the Raft log,
		// which may not be committed yet.
		p.ClusterID = d.endpoint.config.Node.LoggedClusterID()
	}
	return p
}
