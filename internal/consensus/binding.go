package consensus

import (
	"bytes"

	"github.com/hashicorp/raft"
)

// A leader's request is binding if the follower must refuse other candidates for HeartbeatTimeout
// after it, even if the leader seems to have crashed. Only lease reads rely on that. So a leader
// marks its requests as not binding until its first lease read in a term. Two rules keep leases safe:
//
//   - The leader counts only replies to binding requests for its lease; see [Raft.leaseIndex].
//   - Nothing shortens a follower's wait after a binding request, not even a later request that is
//     not binding; see [stickiness].
//
// A request without the mark binds. Package internal/testing/readmodel checks both rules.

// notBindingMark replaces the field Leader of a request, like busyLeaderMark.
var notBindingMark = []byte("free")

// mark returns the field Leader for the request of an Ack.
func (a Ack) mark() []byte {
	if a.binding {
		return nil
	}
	return notBindingMark
}

func isBinding(r *raft.AppendEntriesRequest) bool {
	return !bytes.Equal(r.Leader, notBindingMark) //nolint:staticcheck // see markIfBusy
}
