// Package rpc is a node's network layer. It manages the single listener for all traffic, the
// inbound and outbound connections with peers and clients, and the requests on these connections.
// It does not interpret requests; handlers do. A client uses the same [Pool] as a node, without a
// listener.
//
// A [Port] owns the listener, and routes each connection to the [Endpoint] of the addressed node.
// Several nodes in one process can share a Port.
//
// # Handshake
//
// The dialer sends a wire.Preface with the kind of connection, its own identity, and the address
// that it wants to reach. The listener replies with a wire.PrefaceReply, which accepts or refuses
// the connection and carries the listener's identity. port.go finds the node by the group name in
// the address. [Node] supplies the data for the reply, handshake.go implements both sides, and
// checkPreface makes the decision. An accepted connection then goes to raft
// ([Endpoint.AcceptRaft]), carries a snapshot transfer, or carries requests (package wire).
//
// # Invariants
//
//   - A request that fails with [errs.ErrUnreachable] or [errs.ErrPeerRefused] was not served, and
//     never will be. A request that may have been served fails with wire.ErrConnLost or with the
//     context's error.
//   - A process that was replaced at its address has no Raft, snapshot or repair connections, in
//     either direction. It can still send requests, so that it can learn of its replacement.
//   - The dialer closes an idle connection, without losing a request. The listener closes it only
//     after twice the idle timeout.
//   - A [Pool] dials an unreachable peer for one caller at a time, with a backoff of up to a
//     second. Other callers get the error of that attempt.
//   - Clients cannot use up the file descriptors that peer connections need, and no peer can make a
//     node use more than its share of memory.
package rpc
