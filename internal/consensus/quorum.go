package consensus

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Reached returns how many of the voters in servers have accepted a request that this leader sent
// within the last HeartbeatTimeout. The leader counts itself if it is a voter. Voters with a hung
// disk do not count.
func (r *Raft) Reached(servers []raft.Server) (int, error) {
	term, err := r.Term()
	if err != nil {
		return 0, err
	}
	servers = slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return r.hung.has(s.ID) })
	reached, _ := r.Transport.Acks.Count(raft.ServerID(r.config.Self), servers, func(a Ack) bool {
		return a.Term == term && time.Since(a.Sent) < sched.Extend(r.config.HeartbeatTimeout)
	})
	return reached, nil
}

// Unresponsive returns the addresses of the servers that do not reply to this leader, or are
// stalled. It returns as soon as the given number (enough) of other servers have replied, or after
// HeartbeatTimeout.
func (r *Raft) Unresponsive(ctx context.Context, servers []raft.Server, enough int) ([]string, error) {
	var stalled []string
	var working []raft.Server
	for _, s := range servers {
		if r.IsStalled(s) {
			stalled = append(stalled, string(s.ID))
		} else {
			working = append(working, s)
		}
	}

	acks := &r.Transport.Acks
	lastSent := acks.Latest()
	deadline := time.Now().Add(sched.Extend(r.config.HeartbeatTimeout))
	for {
		if _, err := r.ReadIndex(ctx); err != nil { // sends heartbeats
			return nil, err
		}
		unresponsive := acks.Unresponsive(raft.ServerID(r.config.Self), working, lastSent)
		if len(working)-len(unresponsive) >= enough || time.Now().After(deadline) {
			return append(unresponsive, stalled...), nil
		}
		if err := r.pause(ctx, r.config.RetryWait); err != nil {
			return nil, err
		}
	}
}

// CountStored returns how many of the members have stored this leader's log up to index. The leader
// always counts, because it cannot commit a change before it has stored that itself.
func (r *Raft) CountStored(members []string, index uint64) (count int) {
	for _, member := range members {
		if member == r.config.Self || r.Transport.Match.Index(raft.ServerID(member), r.CurrentTerm()) >= index {
			count++
		}
	}
	return count
}

// pause sleeps for d. It returns an error if ctx is done first.
func (r *Raft) pause(ctx context.Context, d time.Duration) error {
	if !syncutil.Sleep(ctx, d) {
		return r.config.Cause(ctx)
	}
	return nil
}
