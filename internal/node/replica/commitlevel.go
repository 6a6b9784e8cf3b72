package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine"
)

// Reached reports whether the write with a version has reached a commit level, and which members
// have not applied it. For version 0, it reports whether a new write could reach the level now.
func (r *Replica) Reached(ctx context.Context, q commitlevel.Request) (commitlevel.Reply, error) {
	if len(q.Members) > commitlevel.MaxMembers {
		return commitlevel.Reply{}, fmt.Errorf("%w: %d members are named", protocol.ErrMalformed, len(q.Members))
	}
	nobody := func(string) bool { return false }
	if q.Version == 0 {
		members := r.withLocations(r.state.Members())
		reply := q.Await(ctx, members, r.canReach)
		reply.Needed = q.Check(members, nobody).Missing
		return reply, nil
	}
	ctx, expire := context.WithTimeout(ctx, min(q.Wait, commitlevel.MaxWait))
	defer expire()
	if r.applyCommitted(ctx, q.Version) != nil { // the voters at that version are still unknown here
		return q.Check(r.withLocations(r.state.Members()), nobody), nil
	}
	members, known := r.state.MembersAt(q.Version)
	if !known {
		return commitlevel.Reply{}, fmt.Errorf("the voters at log index %d are not known any more", q.Version)
	}
	reply := q.Await(ctx, r.withLocations(members), r.appliedAt)
	for _, m := range reply.Missing {
		if _, still := r.state.Members().Find(m); !still && (q.All || slices.Contains(q.Members, m)) {
			reply.Never = "not a member any more"
		}
	}
	return reply, nil
}

// appliedAt waits until peer has applied everything that this node had applied at the time of the
// call. It retries, because the peer may restart.
func (r *Replica) appliedAt(ctx context.Context, peer string) error {
	if peer == r.config.Address {
		return nil
	}
	for try := 0; ; try++ {
		_, err := r.progress.of(r, peer).Do(ctx)
		if err == nil || r.config.Retry.Pause(ctx, try, nil) != nil {
			return err
		}
	}
}

// progressPoller waits for other members to apply the log. All callers share one request per member
// at a time, because many waiting requests would block the connection.
type progressPoller struct {
	wg    *syncutil.Group // the node's goroutines
	mu    sync.Mutex
	peers map[string]*syncutil.Coalescer[struct{}]
}

func (p *progressPoller) of(r *Replica, peer string) *syncutil.Coalescer[struct{}] {
	p.mu.Lock()
	defer p.mu.Unlock()
	calls := p.peers[peer]
	if calls == nil {
		calls = syncutil.NewCoalescer(r.ctx, p.wg, errs.ContextError, func(ctx context.Context) (struct{}, error) {
			return struct{}{}, r.WaitAppliedAt(ctx, peer, r.state.Applied())
		})
		if p.peers == nil {
			p.peers = map[string]*syncutil.Coalescer[struct{}]{}
		}
		maps.DeleteFunc(p.peers, func(former string, _ *syncutil.Coalescer[struct{}]) bool {
			_, member := r.state.Members().Find(former)
			return !member
		})
		p.peers[peer] = calls
	}
	return calls
}

// withLocations returns the members with their zones and regions.
func (r *Replica) withLocations(members statemachine.Members) []commitlevel.Member {
	all := make([]commitlevel.Member, len(members.List))
	for i, m := range members.List {
		all[i] = commitlevel.Member{Address: m.Address, Voter: m.Voter}
		if at := r.state.Location(m.Address); at.Region != "" || at.Zone != "" {
			all[i].Zone, all[i].Region = at.Region+"/"+at.Zone, at.Region
		}
	}
	return all
}

// canReach returns an error if this node has no connection to peer, and cannot open a connection
// now.
func (r *Replica) canReach(ctx context.Context, peer string) error {
	if peer == r.config.Address {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.config.RPCTimeout)
	defer cancel()
	_, err := r.peers.Conn(ctx, peer)
	return err
}
