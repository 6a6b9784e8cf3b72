package membership

import (
	"fmt"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/dedup"
)

// Change is a request to change the membership or the leader.
type Change struct {
	Op       ChangeOp
	Address  string        // the member to change
	From     string        // OpMove: its old address; OpTransfer: the leader at the time of the request
	Nonvoter bool          // OpJoin, OpMove: do not promote the member to voter
	Force    bool          // OpLeave: do not check that the remaining voters have a quorum
	For      time.Duration // OpWeaken: how long the member must not become the leader
	// Again marks a retry: an earlier attempt may have taken effect.
	Again bool
	// OnStartup marks an OpJoin that the joining node sent itself; see Config.Join.
	OnStartup bool

	// The next three fields are for OpLeave.

	// AwaitSync makes the leader wait until the remaining quorum is in sync, however long that takes.
	AwaitSync bool `msgpack:",omitempty"`
	// Stopping marks the request of a node that stops. It needs a result within seconds, and asks again
	// after a refusal.
	Stopping bool `msgpack:",omitempty"`
	// Refused marks the further requests of that node.
	Refused bool `msgpack:",omitempty"`

	// Call is the same in all attempts, so that a late copy does not undo a later change.
	Call dedup.ID
}

// WithCall returns the change with a new call ID, unless it has one.
func (c Change) WithCall() Change {
	if c.Call == 0 {
		c.Call = dedup.NewID(fmt.Append(nil, c))
	}
	return c
}

// ChangeOp is the kind of a Change. The numbers are part of the protocol.
type ChangeOp uint8

// The leader executes OpJoin, OpLeave, OpMove and OpTransfer.
const (
	OpJoin     ChangeOp = 1 // add a member
	OpLeave    ChangeOp = 2 // remove a member
	OpTransfer ChangeOp = 3 // transfer leadership
	OpMove     ChangeOp = 4 // change a member's address
	OpWeaken   ChangeOp = 5 // keep a member from leading (see Weakness); sent to that member
	OpWaitFor  ChangeOp = 6 // wait until a member is in sync; sent to any node
)

// Encode encodes the change for a request.
func (c Change) Encode() ([]byte, error) { return msgpack.Marshal(&c) }
