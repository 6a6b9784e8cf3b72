package consensus

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// maxInterval limits the time between messages to a follower, even with long timeouts. A deposed
// leader learns of its successor from the replies, so maxInterval also bounds that delay.
const maxInterval = time.Second

// idleIntervals holds the intervals at which a leader sends idle messages, which carry neither new
// entries nor a new commit index. By default, raft sends five to ten heartbeats per
// HeartbeatTimeout, and an AppendEntries every CommitTimeout. That is most of an idle node's work.
// Followers and the lease need fewer messages.
type idleIntervals struct {
	// interval is the time between heartbeats to one follower. 0 means raft's own interval, which
	// can be longer than the lease.
	interval time.Duration
	// appends is the time between idle AppendEntries while heartbeats get no reply. The replies to
	// AppendEntries then keep raft from stepping down.
	appends time.Duration
}

// newIdleIntervals returns the intervals for a HeartbeatTimeout and a LeaderLease.
func newIdleIntervals(timeout, lease time.Duration) idleIntervals {
	if lease <= timeout/2 { // a lease this short needs all of raft's heartbeats
		return idleIntervals{appends: min(lease/4, maxInterval)}
	}
	return idleIntervals{interval: min(lease/3, maxInterval), appends: min(lease/2, maxInterval)}
}

// betweenAppends returns the time between idle AppendEntries to a follower. ackAge is the age of
// that follower's latest Ack. Heartbeats use a separate connection, so the replication connection
// needs an occasional keep-alive even while heartbeats succeed. With a short lease (h.interval is
// 0), the result is always h.appends.
func (h idleIntervals) betweenAppends(ackAge time.Duration) time.Duration {
	if h.interval > 0 && ackAge < h.appends {
		return maxInterval
	}
	return h.appends
}

// awaitHeartbeatDue slows down raft's heartbeats. It sleeps until the follower's latest accepted
// request is one heartbeat interval old.
func (t *Transport) awaitHeartbeatDue(to raft.ServerID) {
	wait := t.intervals.interval - t.Acks.age(to)
	if wait <= 0 {
		return
	}
	syncutil.Sleep(t.ctx, wait)
}
