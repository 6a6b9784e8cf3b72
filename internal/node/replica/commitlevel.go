package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine"
)

// Reached reports whether the write with a version has reached a commit level, and which members
// have not applied it. A commit level names the members that must have applied a write, in addition
// to Raft's quorum. For version 0, it reports whether a new write could reach the level now.
func (r *Replica) Reached(ctx context.Context, req commitlevel.Request) (commitlevel.Reply, error) {
	if len(req.Members) > commitlevel.MaxMembers {
		return commitlevel.Reply{}, fmt.Errorf("%w: %d members are named", protocol.ErrMalformed, len(req.Members))
	}

	noneApplied := func(string) bool { return false }
	if req.Version == 0 {
		members := r.withLocations(r.state.Members())
		reply := req.Await(ctx, members, r.canReach)           // a reachable member counts as having applied it
		reply.Needed = req.Check(members, noneApplied).Missing // the members that count towards the level
		return reply, nil
	}

	ctx, cancel := context.WithTimeout(ctx, min(req.Wait, commitlevel.MaxWait))
	defer cancel()
	if r.applyCommitted(ctx, req.Version) != nil { // the voters at that version are still unknown to this node
		return req.Check(r.withLocations(r.state.Members()), noneApplied), nil
	}

	members, known := r.state.MembersAt(req.Version)
	if !known {
		return commitlevel.Reply{}, fmt.Errorf("the voters at log index %d are not known any more", req.Version)
	}

	reply := req.Await(ctx, r.withLocations(members), r.awaitPeerApplied)
	for _, m := range reply.Missing {
		_, isMember := r.state.Members().Find(m)
		required := req.All || slices.Contains(req.Members, m)
		if required && !isMember { // the level can never be reached
			reply.Never = "not a member any more"
		}
	}
	return reply, nil
}

// awaitPeerApplied waits until peer has applied everything that this node had applied at the time
// of the call. It retries, because the peer may restart.
func (r *Replica) awaitPeerApplied(ctx context.Context, peer string) error {
	if peer == r.config.Address {
		return nil
	}
	for try := 0; ; try++ {
		_, err := r.peerProgress.coalescerFor(r, peer).Do(ctx)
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

// coalescerFor returns the Coalescer whose runs wait until peer has applied what this node has
// applied. When it creates one, it drops those of former members.
func (p *progressPoller) coalescerFor(r *Replica, peer string) *syncutil.Coalescer[struct{}] {
	p.mu.Lock()
	defer p.mu.Unlock()

	coalescer := p.peers[peer]
	if coalescer == nil {
		coalescer = syncutil.NewCoalescer(r.ctx, p.wg, errs.ContextError, func(ctx context.Context) (struct{}, error) {
			return struct{}{}, r.WaitAppliedAt(ctx, peer, r.state.Applied())
		})

		if p.peers == nil {
			p.peers = map[string]*syncutil.Coalescer[struct{}]{}
		}
		maps.DeleteFunc(p.peers, func(address string, _ *syncutil.Coalescer[struct{}]) bool {
			_, member := r.state.Members().Find(address)
			return !member
		})
		p.peers[peer] = coalescer
	}
	return coalescer
}

// withLocations returns the members with their zones and regions.
func (r *Replica) withLocations(members statemachine.Members) []commitlevel.Member {
	all := make([]commitlevel.Member, len(members.List))
	for i, m := range members.List {
		all[i] = commitlevel.Member{Address: m.Address, Voter: m.Voter}
		if location := r.state.Location(m.Address); location.Region != "" || location.Zone != "" {
			all[i].Region = location.Region
			all[i].Zone = location.Region + "/" + location.Zone // two regions may use the same zone name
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

	ctx, cancel := sched.WithTimeout(ctx, r.config.RPCTimeout)
	defer cancel()
	_, err := r.peers.Conn(ctx, peer)
	return err
}
