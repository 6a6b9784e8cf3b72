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
	// Stop says whether the member leaves because it stops. See wireChange for its encoding.
	Stop StopStage `msgpack:"-"`
	// TimeLeft is how long a stopping node waits for this attempt, or 0 if that is unknown.
	TimeLeft time.Duration `msgpack:",omitempty"`

	// Call is the same in all attempts, so that a late copy does not undo a later change.
	Call dedup.ID
	// Term is the Raft term in which this attempt began, or 0; see NamesTerm. A leader of a later term
	// refuses the attempt, because it does not know whether the call has finished.
	Term uint64 `msgpack:",omitempty"`
}

// NamesTerm reports whether the caller of the change sets Term. A transfer itself ends the term, and a
// node that stops has no time for further attempts.
func (c Change) NamesTerm() bool {
	return (c.Op == OpJoin || c.Op == OpLeave) && c.Stop == NotStopping
}

// BeganBefore reports whether this attempt is known to have begun before a term.
func (c Change) BeganBefore(term uint64) bool { return c.Term != 0 && c.Term < term }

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

// StopStage says how far a node that stops has come with its request to leave. Such a node needs a
// result within seconds, and asks again after a refusal.
type StopStage uint8

const (
	NotStopping      StopStage = iota // the request does not come from a node that stops
	StopFirstRequest                  // no leader has refused the request yet
	StopAfterRefusal                  // the node asks again
)

// wireChange is the encoding of a Change. It has Change.Stop as two flags.
type wireChange struct {
	changeFields `msgpack:",inline"`

	Stopping bool `msgpack:",omitempty"`
	Refused  bool `msgpack:",omitempty"`
}

// changeFields is a Change without its methods, which would otherwise call themselves.
type changeFields Change

// EncodeMsgpack implements msgpack.CustomEncoder.
func (c Change) EncodeMsgpack(e *msgpack.Encoder) error {
	return e.Encode(&wireChange{
		changeFields: changeFields(c),
		Stopping:     c.Stop != NotStopping,
		Refused:      c.Stop == StopAfterRefusal,
	})
}

// DecodeMsgpack implements msgpack.CustomDecoder.
func (c *Change) DecodeMsgpack(d *msgpack.Decoder) error {
	var w wireChange
	if err := d.Decode(&w); err != nil {
		return err
	}

	*c = Change(w.changeFields)
	switch {
	case w.Refused:
		c.Stop = StopAfterRefusal
	case w.Stopping:
		c.Stop = StopFirstRequest
	}
	return nil
}

// Encode encodes the change for a request.
func (c Change) Encode() ([]byte, error) { return msgpack.Marshal(&c) }
