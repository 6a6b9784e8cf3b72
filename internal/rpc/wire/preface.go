package wire

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
)

// Version is the version of the protocol that this package speaks.
const Version = 3

// OldestPeer is the oldest version of Skiff whose nodes and clients work with this one: the latest
// release.
const OldestPeer = "0.20.0"

const (
	magic        = "skiff"
	maxStringLen = 1024

	handshakeRecord = 0x16 // the first byte of a TLS connection
)

// ErrBadMagic means that the peer does not speak this protocol at all.
var ErrBadMagic = errors.New("wire: not a skiff connection")

// ErrTLS means that the peer started a TLS handshake. It wraps ErrBadMagic.
var ErrTLS = fmt.Errorf("%w: it uses TLS", ErrBadMagic)

// ErrVersion means that the peer speaks a different version of the protocol.
type ErrVersion struct{ Got byte }

func (e ErrVersion) Error() string {
	program := "a later version of Skiff"
	if e.Got < Version {
		program = "Skiff before version 0.1.0"
	}
	return fmt.Sprintf("wire: the other side speaks protocol version %d, as %s does, and this side version %d",
		e.Got, program, Version)
}

// ClusterID identifies a cluster. The zero value means that it is not known yet.
type ClusterID [16]byte

// IsZero reports whether the cluster is not known yet.
func (id ClusterID) IsZero() bool { return id == ClusterID{} }

// String returns the id in hexadecimal.
func (id ClusterID) String() string { return hex.EncodeToString(id[:]) }

// ParseClusterID is the inverse of String.
func ParseClusterID(s string) (id ClusterID, err error) {
	if len(s) != hex.EncodedLen(len(id)) {
		return id, fmt.Errorf("a cluster id of %d characters", len(s))
	}
	_, err = hex.Decode(id[:], []byte(s))
	return id, err
}

// Incarnation identifies a node's data directory. It distinguishes the node from an earlier node at
// the same address. A client uses the zero value.
type Incarnation [16]byte

// String returns the incarnation in hexadecimal.
func (i Incarnation) String() string { return hex.EncodeToString(i[:]) }

// Identity distinguishes the nodes that have run at one address. A client uses the zero value.
type Identity struct {
	Incarnation Incarnation
	// Term and Index are the log position of the node's admission entry, or of a later entry. Of
	// two nodes at one address, the node with the later position has replaced the other. Both are
	// zero for an initial member, and for a node that is not admitted yet.
	Term, Index uint64
}

// Later reports whether the node i was admitted to the cluster at a later log position than other.
func (i Identity) Later(other Identity) bool {
	return i.Term > other.Term || i.Term == other.Term && i.Index > other.Index
}

const identityLen = 16 + 8 + 8 // incarnation, term and index

// Append appends the encoded form.
func (i Identity) Append(buf []byte) []byte {
	buf = append(buf, i.Incarnation[:]...)
	buf = binary.BigEndian.AppendUint64(buf, i.Term)
	return binary.BigEndian.AppendUint64(buf, i.Index)
}

// DecodeIdentity is the inverse of Append.
func DecodeIdentity(b []byte) (Identity, error) {
	if len(b) != identityLen {
		return Identity{}, fmt.Errorf("an identity of %d bytes", len(b))
	}
	return Identity{
		Incarnation: Incarnation(b[:16]),
		Term:        binary.BigEndian.Uint64(b[16:24]),
		Index:       binary.BigEndian.Uint64(b[24:]),
	}, nil
}

// Start identifies one run of a node on its data directory. Clients and nodes that are not admitted
// use the zero value.
type Start struct {
	Number uint64 // counts the runs, starting at 1
	Nonce  uint64 // random: two copies of a directory can have starts with the same number
}

// Progress is a node's latest known state, as recorded by another node. It is used to detect
// rolled-back disks.
type Progress struct {
	Incarnation Incarnation
	Start       Start // the latest known run
	// Term and Index mean that the node had stored the log of that term's leader up to that index.
	Term, Index uint64
}

// Greeting is the data, other than their identities, that nodes exchange in each handshake.
type Greeting struct {
	Start Start // the sender's current run
	// Stickiness is how long, in nanoseconds, the sender refuses to vote for other candidates after
	// it has replied to a leader. Leader leases rely on it.
	Stickiness uint64
	// Recalled is the receiver's progress, as recorded by the sender.
	Recalled Progress
}

const greetingLen = 3*8 + 16 + 4*8 // Start and Stickiness; the incarnation and the numbers of Recalled

// append appends the encoded form: seven uint64 values, and then the recalled incarnation.
func (g Greeting) append(buf []byte) []byte {
	r := g.Recalled
	for _, v := range [...]uint64{
		g.Start.Number, g.Start.Nonce, g.Stickiness, r.Start.Number, r.Start.Nonce, r.Term, r.Index,
	} {
		buf = binary.BigEndian.AppendUint64(buf, v)
	}
	return append(buf, r.Incarnation[:]...)
}

// readGreeting reads what [Greeting.append] has written, in the same order.
func readGreeting(r io.Reader) (g Greeting, err error) {
	var buf [greetingLen]byte
	if err := readRest(r, buf[:]); err != nil {
		return g, err
	}

	p := &g.Recalled
	for i, v := range [...]*uint64{
		&g.Start.Number, &g.Start.Nonce, &g.Stickiness, &p.Start.Number, &p.Start.Nonce, &p.Term, &p.Index,
	} {
		*v = binary.BigEndian.Uint64(buf[8*i:])
	}
	copy(p.Incarnation[:], buf[greetingLen-len(p.Incarnation):])
	return g, nil
}

// Kind is the purpose of a connection.
type Kind byte

// The kinds of connection.
const (
	KindRaft     Kind = 1 // raft's own RPC
	KindRPC      Kind = 2 // requests from node to node
	KindClient   Kind = 3 // requests from a remote client
	KindSnapshot Kind = 4 // the stream of a snapshot
	KindRepair   Kind = 5 // a member fetches the state for a repair
)

func (k Kind) String() string {
	switch k {
	case KindRaft:
		return "raft"
	case KindRPC:
		return "rpc"
	case KindClient:
		return "client"
	case KindSnapshot:
		return "snapshot"
	case KindRepair:
		return "repair"
	}
	return fmt.Sprintf("kind %d", byte(k))
}

// Preface is the dialer's handshake message.
type Preface struct {
	Kind      Kind // the listener refuses unknown kinds
	ClusterID ClusterID
	From      string // the dialer's canonical multiaddr; empty for a client
	To        string // the canonical multiaddr that the dialer means to reach

	// Token is a client's access token. As lists roles, separated by NUL, that restrict the
	// client's own role.
	Token, As string

	Identity Identity // the dialer's
	Greeting Greeting
}

// Refusal is the reason why a listener does not accept a connection.
type Refusal byte

// The reasons for a refusal.
const (
	Accepted        Refusal = 0
	RefusedVersion  Refusal = 1  // another version of the protocol
	RefusedCluster  Refusal = 2  // a member of another cluster
	RefusedAddress  Refusal = 3  // Preface.To is not this node
	RefusedOther    Refusal = 4  // see PrefaceReply.Message
	RefusedStale    Refusal = 5  // a newer incarnation has replaced the dialer
	RefusedTLS      Refusal = 6  // only one side uses TLS
	RefusedMember   Refusal = 7  // the dialer's certificate is missing, or does not match its claimed address
	RefusedToken    Refusal = 8  // the dialer has no certificate, and its access token is not valid
	RefusedGroup    Refusal = 9  // no node serves the group in Preface.To
	RefusedNotReady Refusal = 10 // the node at Preface.To is starting, or cannot reply yet
	RefusedSecret   Refusal = 11 // the access token names a secret that this node does not trust
)

func (r Refusal) String() string {
	switch r {
	case Accepted:
		return "accepted"
	case RefusedVersion:
		return "version mismatch"
	case RefusedCluster:
		return "cluster mismatch"
	case RefusedAddress:
		return "wrong address"
	case RefusedOther:
		return "refused"
	case RefusedStale:
		return "replaced"
	case RefusedTLS:
		return "TLS mismatch"
	case RefusedMember:
		return "wrong certificate"
	case RefusedToken:
		return "wrong access token"
	case RefusedGroup:
		return "no such group"
	case RefusedNotReady:
		return "not started yet"
	case RefusedSecret:
		return "outdated access token"
	}
	return fmt.Sprintf("refusal %d", byte(r))
}

// PrefaceReply is the listener's reply to a Preface.
type PrefaceReply struct {
	Refused   Refusal
	ClusterID ClusterID
	// Message explains a refusal, and is truncated to 1024 bytes. In an accepting reply, it is the
	// name of the node's group.
	Message string

	Identity Identity // the listener's
	Greeting Greeting
}

// WritePreface writes p with a single Write.
func WritePreface(w io.Writer, p Preface) error {
	if n := max(len(p.From), len(p.To), len(p.Token), len(p.As)); n > maxStringLen {
		return fmt.Errorf("wire: write preface: a string of %d bytes exceeds the limit of %d", n, maxStringLen)
	}

	buf := appendOpening(nil, byte(p.Kind), p.ClusterID)
	buf = appendString(buf, p.From)
	buf = appendString(buf, p.To)
	buf = appendString(buf, p.Token)
	buf = appendString(buf, p.As)
	buf = p.Identity.Append(buf)
	buf = p.Greeting.append(buf)

	if _, err := w.Write(buf); err != nil {
		return fmt.Errorf("wire: write preface: %w", err)
	}
	return nil
}

// ReadPreface reads exactly one Preface, without reading ahead. The error is ErrBadMagic or an
// ErrVersion if the dialer does not speak this protocol version.
func ReadPreface(r io.Reader) (Preface, error) {
	p, err := readPreface(r)
	if err != nil {
		return Preface{}, fmt.Errorf("wire: read preface: %w", err)
	}
	return p, nil
}

func readPreface(r io.Reader) (p Preface, err error) {
	kind, id, err := readOpening(r)
	if err != nil {
		return p, err
	}

	p.Kind = Kind(kind)
	p.ClusterID = id
	for _, s := range []*string{&p.From, &p.To, &p.Token, &p.As} {
		if *s, err = readString(r); err != nil {
			return p, err
		}
	}
	if p.Identity, err = readIdentity(r); err != nil {
		return p, err
	}
	p.Greeting, err = readGreeting(r)
	return p, err
}

// WritePrefaceReply writes p with a single Write.
func WritePrefaceReply(w io.Writer, p PrefaceReply) error {
	buf := appendOpening(nil, byte(p.Refused), p.ClusterID)
	buf = appendString(buf, clip(p.Message, maxStringLen))
	buf = p.Identity.Append(buf)
	buf = p.Greeting.append(buf)

	if _, err := w.Write(buf); err != nil {
		return fmt.Errorf("wire: write preface reply: %w", err)
	}
	return nil
}

// ReadPrefaceReply reads exactly one PrefaceReply, without reading ahead. The error is ErrBadMagic
// or an ErrVersion if the listener does not speak this protocol version.
func ReadPrefaceReply(r io.Reader) (PrefaceReply, error) {
	p, err := readPrefaceReply(r)
	if err != nil {
		return PrefaceReply{}, fmt.Errorf("wire: read preface reply: %w", err)
	}
	return p, nil
}

func readPrefaceReply(r io.Reader) (p PrefaceReply, err error) {
	refused, id, err := readOpening(r)
	if err != nil {
		return p, err
	}

	p.Refused = Refusal(refused)
	p.ClusterID = id
	if p.Message, err = readString(r); err != nil {
		return p, err
	}
	if p.Identity, err = readIdentity(r); err != nil {
		return p, err
	}
	p.Greeting, err = readGreeting(r)
	return p, err
}

// appendOpening appends the prefix that a preface and its reply share. kindOrRefusal is the Kind of
// a preface, or the Refusal of a reply.
func appendOpening(buf []byte, kindOrRefusal byte, id ClusterID) []byte {
	buf = append(buf, magic...)
	buf = append(buf, Version, kindOrRefusal)
	return append(buf, id[:]...)
}

// readOpening reads the prefix that appendOpening writes. It reads the magic and the version
// separately first, because a foreign peer may never send the remaining bytes.
func readOpening(r io.Reader) (kindOrRefusal byte, id ClusterID, err error) {
	var buf [1 + len(id)]byte // holds magic and version first, and then kindOrRefusal and id
	head := buf[:len(magic)+1]
	if _, err := io.ReadFull(r, head); err != nil {
		return 0, id, err
	}

	switch {
	case string(head[:len(magic)]) == magic:
	case head[0] == handshakeRecord:
		return 0, id, ErrTLS
	default:
		return 0, id, ErrBadMagic
	}
	if v := head[len(magic)]; v != Version {
		return 0, id, ErrVersion{Got: v}
	}

	if err := readRest(r, buf[:]); err != nil {
		return 0, id, err
	}
	return buf[0], ClusterID(buf[1:]), nil
}

func appendString(buf []byte, s string) []byte {
	buf = binary.BigEndian.AppendUint16(buf, uint16(len(s)))
	return append(buf, s...)
}

// readString reads a uint16 length, and then a string of that many bytes.
func readString(r io.Reader) (string, error) {
	var length [2]byte
	if err := readRest(r, length[:]); err != nil {
		return "", err
	}

	n := binary.BigEndian.Uint16(length[:])
	if n > maxStringLen {
		return "", fmt.Errorf("a string of %d bytes exceeds the limit of %d", n, maxStringLen)
	}

	s := make([]byte, n)
	if err := readRest(r, s); err != nil {
		return "", err
	}
	return string(s), nil
}

func readIdentity(r io.Reader) (Identity, error) {
	var buf [identityLen]byte
	if err := readRest(r, buf[:]); err != nil {
		return Identity{}, err
	}
	return DecodeIdentity(buf[:])
}

// readRest fills buf. The end of the stream is unexpected here, even before the
// first byte.
func readRest(r io.Reader, buf []byte) error {
	_, err := io.ReadFull(r, buf)
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// clip cuts s to at most n bytes, leaving no broken rune at the end.
func clip(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return strings.ToValidUTF8(s[:n], "")
}
