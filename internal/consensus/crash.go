package consensus

import (
	"context"
	"errors"
	"io"
	"reflect"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// When a leader's process dies, its kernel closes its connections and refuses new ones. A follower
// that sees both takes the leader for gone, and neither waits for HeartbeatTimeout nor makes
// candidates wait. It campaigns only once a majority shares that view; see poll.go. Until then
// raft notices nothing, so the usual failover follows on time.
//
// A firewall or a proxy can look the same, so safety must not depend on this hint. Raft tolerates an
// election at any time, and binding.go protects lease reads.

// HungUp must be called when a peer's last Raft connection to this member was closed. It does not
// block.
func (r *Raft) HungUp(peer string) {
	if leader, _ := r.Transport.LatestLeader(); leader == peer {
		syncutil.Signal(r.leaderHungUp)
	}
}

// watchCrashes checks the leader each time that it has closed its connections.
func (r *Raft) watchCrashes() {
	for {
		select {
		case <-r.leaderHungUp:
			r.replaceIfGone()
		case <-r.ctx.Done():
			return
		}
	}
}

// replaceIfGone starts an election if a majority finds the leader's port closed. It gives up when the
// leader changes, or when campaignOnTime is due anyway.
func (r *Raft) replaceIfGone() {
	ctx, cancel := context.WithTimeout(r.ctx, r.config.HeartbeatTimeout) // no grace: the usual turn follows
	defer cancel()
	defer context.AfterFunc(r.Epoch(), cancel)()

	t := r.Transport
	heard := t.HeardLeader()
	leader, _ := t.LatestLeader()
	earlier, isVoter := r.votersBefore(leader)
	if !isVoter || r.Leader() != leader || !t.portIsClosed(ctx, leader) {
		return
	}

	t.stickiness.leaderGone(heard)
	turn := time.Duration(earlier) * r.config.HeartbeatTimeout / crashTurnsPerTimeout
	if !syncutil.Sleep(ctx, turn) || !r.wouldWin(ctx, leader) {
		return
	}

	// Dial again: the poll may have outlasted the restart of a proxy.
	if !t.portIsClosed(ctx, leader) || !r.isGone(leader) {
		return
	}
	if t.yields() || t.ties.hasRival(heard) {
		return
	}

	r.config.Logger.Info("the leader has closed its connections, and refuses new ones", "leader", leader)
	expireContact(r.raft.Load())
	_ = r.CampaignNow() // after an error, campaignOnTime remains
}

// isGone reports whether this member still follows leader, but is free to replace it.
func (r *Raft) isGone(leader string) bool {
	return r.Leader() == leader && r.Transport.stickiness.expired()
}

// closedPortErrors mean that a dial was refused, or was accepted and cut, as by a dying process or its
// proxy. A timeout, an unknown name, a bad certificate or a lack of descriptors is no sign of a crash.
var closedPortErrors = []error{syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.EPIPE, io.EOF}

func (t *Transport) portIsClosed(ctx context.Context, peer string) bool {
	conn, err := t.network.Dial(ctx, peer)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return slices.ContainsFunc(closedPortErrors, func(sign error) bool { return errors.Is(err, sign) })
}

// expireContact makes a follower's last contact HeartbeatTimeout older. raft has no other way to
// start an election early, except one without pre-votes (raft.go, timeoutNow). With a version of
// raft that has other fields, expireContact does nothing.
func expireContact(instance *raft.Raft) {
	contact := privateField[time.Time](instance, "lastContact")
	mu := privateField[sync.RWMutex](instance, "lastContactLock")
	if contact == nil || mu == nil {
		return
	}

	mu.Lock()
	defer mu.Unlock()
	*contact = contact.Add(-instance.ReloadableConfig().HeartbeatTimeout)
}

// privateField returns an unexported field of raft, or nil if it has none of that name and type.
func privateField[T any](instance *raft.Raft, name string) *T {
	field := reflect.ValueOf(instance).Elem().FieldByName(name)
	if !field.IsValid() || field.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(field.Addr().UnsafePointer())
}
