// Package protocol defines the RPC methods of nodes and clients: their numbers, messages and error
// codes. It does no I/O.
package protocol

import "github.com/skiffdb/skiff/internal/rpc"

// retiredMethods are the numbers that no supported version sends. Do not reuse them.
var retiredMethods = []byte{19, 60}

// The methods that a node serves, as request → reply. The numbers are part of the protocol.
const (
	// From nodes and clients.
	MethodPing = rpc.MethodPing // checks that the process is alive

	// From other nodes. Those marked "leader" fail on any other node.
	MethodLiveVoters byte = 9  // → number of live voters; leader
	MethodHello      byte = 10 // address of the sender if it has data, or nothing → membership.Hello
	MethodPropose    byte = 11 // command → result; leader
	MethodReadIndex  byte = 12 // consistency, applied index → read index with the leader's term; leader
	MethodAdmit      byte = 13 // membership.Process → last log entry after its admission; leader

	MethodChange      byte = 14 // membership change → nothing; leader
	MethodWaitApplied byte = 15 // index → applied index, once it has reached index
	MethodNotice      byte = 16 // address of a member to ask, because the receiver's membership has changed
	MethodMember      byte = 17 // membership.Process → membership.Status; leader
	MethodStatus      byte = 18 // → status
	MethodProposeFor  byte = 40 // name of a caller, see WithCaller, command → result; leader
	MethodClock       byte = 41 // → the receiver's clock, in microseconds since 1970
	MethodLockKey     byte = 37 // key → lock ID, once the caller heads the key's queue; also from clients
	MethodHistory     byte = 45 // HistoryRequest → HistoryReply
	MethodCommitted   byte = 49 // index → the entry's position with the leader's term, once it is committed; leader
	MethodCompare     byte = 57 // membership.Entry → membership.Comparison
	MethodUnlockKey   byte = 38 // lock ID; also from clients
	MethodLease       byte = 58 // lease.Request → lease.Reply; leader; also from clients, at any node
	MethodCampaign    byte = 36 // term of the leader that sends it; the receiver starts an election
	MethodConnections byte = 61 // member addresses → the subset that the receiver can connect to
	MethodAdmitted    byte = 62 // membership.Admission of the receiver, which cannot connect to the leader
	MethodSpace       byte = 63 // → diskspace.Report
	MethodHung        byte = 64 // address of the sender, whose disk is hung; leader
	MethodVouchedRead byte = 66 // applied index, term, identity, address → as MethodReadIndex; leader
	MethodPace        byte = 67 // admin.PaceRequest → admin.Pace
	MethodProposeOnce byte = 69 // Proposal → command.Status; leader
	MethodWeakenOnce  byte = 70 // membership.Change that weakens the receiver
	MethodLevel       byte = 71 // → feature level; leader; also from clients, at any node

	// From clients. Each request starts with its timeout, see WithDeadline.
	MethodSubmit    byte = 20 // command → leader and result
	MethodGet       byte = 21 // Get → version, value; see Get.Reply
	MethodHas       byte = 22 // consistency, key → 0 or 1
	MethodOpenView  byte = 23 // view id, chosen by the client, consistency → index of the last log entry in the view; see also FirstRead
	MethodCloseView byte = 24 // view id
	MethodViewGet   byte = 25 // view id, key → version, value
	MethodViewHas   byte = 26 // view id, key → 0 or 1
	MethodScan      byte = 27 // ScanRequest → ScanReply
	MethodProperty  byte = 28 // name → value
	MethodDBStats   byte = 29 // → leveldb.DBStats
	MethodSizeOf    byte = 30 // []util.Range → leveldb.Sizes
	MethodCompact   byte = 31 // util.Range
	MethodStats     byte = 32 // → Stats
	MethodChecksum  byte = 33 // log index, or nothing → Checksum
	MethodAdmin     byte = 34 // membership change
	MethodPeers     byte = 35 // → []MemberStatus
	MethodCluster   byte = 39 // → ClusterView
	MethodTimeOf    byte = 42 // consistency, version → time of the write, in microseconds since 1970
	MethodRights    byte = 43 // → access.Table

	MethodChangeRights byte = 44 // Call of access.Change
	MethodWatch        byte = 46 // WatchRequest → WatchReply, a long poll for one watch
	MethodCloseWatch   byte = 47 // watch id
	MethodKeepPrevious byte = 48 // Call of the prefixes of internal keys whose previous values the cluster must retain
	MethodHash         byte = 50 // HashRequest → rangehash.Hash
	MethodLimits       byte = 51 // session.LimitsRequest → session.LimitsReply
	MethodReached      byte = 52 // commitlevel.Request → commitlevel.Reply
	MethodBackup       byte = 53 // view id, stored key → backup.Piece after it
	MethodCheckToken   byte = 59 // hash of an access token
	MethodPoll         byte = 65 // PollRequest → PollReply, a long poll for many watches; see WatchReply.Shared
	MethodViewGetMany  byte = 68 // view id, keys as in EncodeKeys → ScanReply for the first of them
	MethodExplain      byte = 72 // access.Need that a write has lacked → the denial, with the caller's role
	MethodResubmit     byte = 73 // as MethodSubmit, for writes whose failure a node has already counted
)

// Waits reports whether a client's request can wait for an event, or for long work in the background,
// without loading its node. Its reply then says nothing about the node's speed, so it must not use up
// the window of a connection's slow start.
func Waits(method byte) bool {
	switch method {
	case MethodWatch, MethodPoll, // for changes
		MethodLockKey,                 // for the key's other transactions
		MethodReached,                 // for other members to store a write
		MethodAdmin,                   // for a member to catch up
		MethodChecksum, MethodCompact: // for a pass over the state
		return true
	}
	return false
}
