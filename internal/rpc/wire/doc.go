// Package wire multiplexes requests and replies over one net.Conn, both between nodes and from
// clients. It handles framing, request IDs and cancellation. The caller defines the meaning of
// methods and payloads.
//
// A connection starts with a [Preface] from the dialer and a [PrefaceReply] from the listener. A
// request connection is then passed to [NewConn], and both sides may call each other over it.
//
// # Layout
//
// All integers are big-endian. A string is a uint16 length, at most 1024, followed by that many
// bytes.
//
//	preface:  "skiff"  version byte  kind byte     cluster id [16]byte  from, to, token, as string  identity  greeting
//	reply:    "skiff"  version byte  refused byte  cluster id [16]byte  message string              identity  greeting
//
// The magic and the version come first in every protocol version. Either side can therefore tell a
// foreign program from a node of another version before it reads anything else.
//
// After the handshake, both directions carry frames. The length counts the bytes that follow it,
// and a payload has at most 64 KiB.
//
//	frame:    length uint32  type byte  id uint64  ...
//	request:  ... method byte  payload
//	reply:    ... payload
//	error:    ... code uint16  message length uint32  message  detail
//	cancel:   ...
//	alive:    ...
//
// Each side assigns the IDs of its own requests, so the two directions use IDs independently. A
// request gets exactly one reply or error frame with its ID, in any order. A canceled request may
// get no response. A reply, error or cancel frame with an unknown ID is ignored, because it has
// crossed a cancel or a reply in transit.
//
// A larger payload is sent in parts, interleaved with other frames. The sender of a large request
// announces it with ask, and waits for go, which the receiver sends once it has memory for the
// request:
//
//	ask:           ... method byte  size uint32
//	go:            ...
//	request part:  ... bytes
//	large reply:   ... size uint32
//	reply part:    ... bytes
//
// # Slow and unresponsive peers
//
// While a side is receiving data, it periodically sends alive frames. Much of the data that the
// sender has written can still be in transit, and a ping queues behind that data. So also check
// [Conn.Received] to find out whether the peer is alive. Once a frame has started, it must be
// completed within [Config.ReadTimeout].
//
// # Backpressure
//
// A sender blocks while earlier frames fill the send queue. The receiver stops reading at the next
// request, and sends alive frames, while it serves [Config.MaxServing] requests or while its
// [Config.Budget] has no memory for a small request. Replies to the receiver's own calls then wait
// behind that request too.
//
// This can deadlock. A handler that calls the peer over the same Conn may find all slots taken by
// handlers that do the same. Give such calls a deadline, or their own connection. Likewise, two
// sides whose slots are all taken by handlers with large replies can wait for each other, until
// [Config.WriteTimeout] fails the connection.
package wire
