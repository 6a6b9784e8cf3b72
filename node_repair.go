package skiff

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/repair"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
)

// repairBackoff is how long a node waits after a failed repair before it asks for another restart.
const repairBackoff = time.Hour

// recordedDamage is corruption that an earlier run of the node recorded in the data directory.
type recordedDamage string

// errRecordedDamage lets errors.Is tell a recordedDamage from corruption found in this run.
var errRecordedDamage = errors.New("found by an earlier run")

func (d recordedDamage) Error() string   { return string(d) }
func (d recordedDamage) Unwrap() []error { return []error{storage.ErrCorrupt, errRecordedDamage} }

// repairer replaces a corrupt state store with a copy from another member while the node starts. It
// also sends this node's state to members that repair themselves.
type repairer struct {
	node *Node

	// retryAt is the earliest time at which the node may emit Repairable after a failed repair. It
	// is written only during Start, before the damageMonitor runs.
	retryAt time.Time

	// Stats reads these, also during Start.
	underRepair atomic.Pointer[stateDamage] // nil unless a copy is being fetched
	repairedAt  atomic.Pointer[time.Time]   // nil unless this start has made a repair
}

// damageUnderRepair describes the corruption that Start is repairing now, or returns "".
func (r *repairer) damageUnderRepair() string {
	if d := r.underRepair.Load(); d != nil {
		return d.err.Error()
	}
	return ""
}

// repairTime returns [Stats.RepairedAt].
func (r *repairer) repairTime() time.Time {
	if at := r.repairedAt.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// loadOrRepair calls loadState, and replaces a corrupt state store with a copy from another
// member. If no copy can be fetched, it warns and returns the result of loadState.
func (r *repairer) loadOrRepair(ctx context.Context) error {
	n := r.node
	loadErr := n.loadState()
	damage := r.damageAtStart(loadErr)
	if damage == nil {
		return loadErr
	}

	if n.log == nil {
		if err := n.openLog(); err != nil {
			return errors.Join(loadErr, err)
		}
	}

	r.underRepair.Store(damage)
	defer r.underRepair.Store(nil)
	source, index, err := r.installCopy(ctx, damage, loadErr == nil /* canStartUnrepaired */)
	if _, installFailed := errors.AsType[*repair.InstallError](err); installFailed {
		return err // either the old store or the copy may be current on disk now, so the node must not start
	}
	if err != nil {
		r.reportNotRepaired(damage, err)
		if loadErr != nil {
			return fmt.Errorf("%w; no automatic repair: %v", loadErr, err) //nolint:errorlint // its kinds are about other nodes
		}
		return nil // the node starts with its damaged state
	}

	r.closeDamagedState()
	r.repairedAt.Store(new(time.Now()))
	n.logger.Info("the state was repaired", "from", source, "index", index)
	n.emit(Repaired{Source: source, Index: index})
	return n.loadState()
}

// installCopy fetches the state of another member, and makes it the current store on disk. It returns
// that member's address, and the copy's log index.
func (r *repairer) installCopy(
	ctx context.Context, damage *stateDamage, canStartUnrepaired bool,
) (source string, index uint64, err error) {
	if deadline, ok := ctx.Deadline(); ok && canStartUnrepaired { // keep a quarter of the time for that start
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/4*3)
		defer cancel()
	}

	r.node.logger.Warn("the state is damaged; looking for a member that has a copy", "damage", damage.err)
	if canStartUnrepaired { // otherwise it is unknown which entries a snapshot covers
		r.node.log.Trim(ctx) // the copy may need the space of a former leader's long log
	}
	return r.newRepair().Run(ctx)
}

// reportNotRepaired records the damage, warns of the failed repair, and delays the next attempt.
func (r *repairer) reportNotRepaired(damage *stateDamage, repairErr error) {
	r.node.damage.report(damage.storeName, damage.err)
	r.node.warn(repairErr, "the damaged state was not repaired")
	if !errors.Is(repairErr, repair.ErrNoSource) { // no backoff if no member was reachable
		r.retryAt = time.Now().Add(repairBackoff)
	}
}

// closeDamagedState closes the store that a copy has replaced, if it was open, and forgets its damage.
func (r *repairer) closeDamagedState() {
	n := r.node
	if n.fsm != nil {
		n.fsm.Store().OnDamage(nil)
		_ = n.fsm.Store().Close() // the old store is about to be removed
		n.fsm, n.snapshots = nil, nil
	}
	n.damage.current.Store(nil)
}

// damageAtStart returns the state store's corruption that needs a repair, or nil. loadErr is the
// result of loadState. Corruption of the log, the vote or the identity is not repaired here: the
// node may have forgotten votes or entries, so the cluster has to readmit it.
func (r *repairer) damageAtStart(loadErr error) *stateDamage {
	n := r.node
	storeName := "" // stays empty if the state could not be loaded
	if n.fsm != nil {
		storeName = n.fsm.Store().Name()
	}
	switch identity := n.volume.Identity(); {
	case errors.Is(loadErr, storage.ErrCorrupt):
		return &stateDamage{storeName: storeName, err: loadErr}
	case errors.Is(loadErr, ErrCorrupt) && n.fsm != nil && repair.HasGap(n.fsm.Store(), n.log):
		// The state ends before the log starts, so the entries in between are missing.
		return &stateDamage{err: loadErr}
	case loadErr == nil && identity.DamagedState == storeName:
		// The store opens, but an earlier run has found corruption in it.
		return &stateDamage{storeName: storeName, err: recordedDamage(identity.Damage)}
	}
	return nil
}

// newRepair prepares the job that fetches a copy of the state. Its candidate sources are all other
// nodes that the log, the options or the old state store name.
func (r *repairer) newRepair() *repair.Repair {
	n := r.node
	job := &repair.Repair{
		Volume:       n.volume,
		Root:         n.stateRoot,
		Log:          n.log,
		StateOptions: n.options.StateOptions,
		Dial:         r.dial,
		// Load checks that this version can run a state machine on the received copy.
		Load: func(s *storage.Store) error {
			_, err := newStateMachine(s, statemachine.Config{Levels: n.options.levels})
			return err
		},
	}

	sources := slices.Concat(membership.KnownPeers(n.log), n.options.Peers, n.options.Join)
	if n.fsm != nil {
		job.Old = n.fsm.Store()
		for _, m := range n.fsm.Members().List {
			sources = append(sources, m.Address)
		}
	}
	slices.Sort(sources)
	job.Sources = slices.DeleteFunc(slices.Compact(sources), func(a string) bool { return a == n.address })
	return job
}

// dial connects to a member during startup, before this node has its own RPC endpoint.
func (r *repairer) dial(ctx context.Context, to string) (net.Conn, error) {
	n := r.node
	self, err := membership.SelfOf(n.volume.Identity()) // this node's identity for the handshake
	if err != nil {
		return nil, err
	}

	d := rpc.StartingNode{Address: n.address, Self: self, Transport: n.options.Transport, Timeout: n.options.RPCTimeout}
	if network := n.options.Network; network != nil {
		d.Security = network.security
	} else if d.Security, err = n.options.TLS.layer(); err != nil {
		return nil, err
	}
	return d.Dial(ctx, to, wire.KindRepair)
}

// serve sends this node's state to a member that is repairing its state store.
func (r *repairer) serve(from string, c net.Conn) error {
	n := r.node
	if err := n.life.Begin(); err != nil {
		return err
	}
	n.life.Done() // Stop does not wait for the transfer, which is cancelled with the node's context
	if !slices.Contains(n.members(), from) {
		return fmt.Errorf("%w: %s requested a copy of the state for a repair", ErrNotMember, from)
	}
	return n.snapshots.transfers.Serve(n.life.Context, from, c, n.maxHeartbeatDelay(), n.raft.AppliedIndex())
}
