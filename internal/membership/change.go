package membership

import (
	"time"

	"github.com/vmihailenco/msgpack/v5"
)

// Change is a request to change the membership or the leader.
type Change struct {
	Op       ChangeOp
	Address  string        // the member to change
	From     string        // OpMove: its old address; OpTransfer: the leader at the time of the request
	Nonvoter bool          // OpJoin, OpMove: do not promote the member to voter
	Force    bool          // OpLeave
	For      time.Duration // OpWeaken
	// Again marks a retry: an earlier attempt may have taken effect.
	Again bool
	// OnStartup marks an OpJoin that the joining node sent itself; see Config.Join. Older versions
	// never set it.
	OnStartup bool
}

// ChangeOp is the kind of a Change. The numbers are part of the protocol.
type ChangeOp uint8

// The leader executes OpJoin, OpLeave, OpMove and OpTransfer.
const (
	OpJoin     ChangeOp = 1
	OpLeave    ChangeOp = 2
	OpTransfer ChangeOp = 3
	OpMove     ChangeOp = 4
	OpWeaken   ChangeOp = 5 // sent to the node itself
	OpWaitFor  ChangeOp = 6 // sent to any node
)

// Encode encodes the change for a request.
func (c Change) Encode() ([]byte, error) { return msgpack.Marshal(&c) }
