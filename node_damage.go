package skiff

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/node/admin"
	"github.com/skiffdb/skiff/internal/node/repair"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// stateDamage describes corruption that was found in a state store.
type stateDamage struct {
	storeName string // the name of the state store; see storage.Store.Name
	err       error
}

// mayClear reports whether the damage can disappear without a repair. A read error can be
// transient. Damage that an earlier run of the node has recorded may be gone because an operator
// has restored the file.
func (d *stateDamage) mayClear() bool {
	return storage.IsUnreadable(d.err) || errors.Is(d.err, errRecordedDamage)
}

const (
	// damageReminderInterval is the interval at which a damaged node repeats [Repairable].
	damageReminderInterval = time.Minute
	// The delay between verifications of the tables doubles from minRecheckDelay to
	// maxRecheckDelay.
	minRecheckDelay, maxRecheckDelay = time.Second, time.Hour
)

// damageMonitor tracks corruption in a node's state store, and reacts to it while the node runs.
// The repair itself happens at the next start; see [repairer]. It is safe for concurrent use.
type damageMonitor struct {
	node *Node

	current           atomic.Pointer[stateDamage] // nil while no damage is known
	found             chan struct{}               // signaled when current is set
	emittedRepairable atomic.Bool                 // the node has asked for a restart; see [Repairable]
	reports           atomic.Uint64               // calls of report
}

func init() {
	repair.MonitorOf = func(node any) repair.Monitor { return node.(*Node).damage }
}

func newDamageMonitor(n *Node) *damageMonitor {
	return &damageMonitor{node: n, found: make(chan struct{}, 1)}
}

// report records corruption in the state store with the given name. It warns and emits Damaged,
// unless damage is already known. It is called for each read or write that finds damage, and does
// not block.
//
// A new report replaces known damage that may be transient (see mayClear). So recheck cannot clear
// damage that was reported during its verification, and a checksum error makes the damage
// permanent.
func (m *damageMonitor) report(storeName string, err error) {
	defer m.reports.Add(1) // last, so that a caller who sees the count also sees the damage
	reported := &stateDamage{storeName: storeName, err: err}
	for !m.current.CompareAndSwap(nil, reported) {
		known := m.current.Load()
		if known == nil {
			continue // it was cleared concurrently
		}
		if !known.mayClear() {
			return // keep the permanent damage
		}
		if m.current.CompareAndSwap(known, reported) {
			return
		}
	}

	m.node.warn(stateError(err), "the state is damaged")
	m.node.emit(Damaged{Err: stateError(err)})
	syncutil.Signal(m.found)
}

// Reports implements [repair.Monitor].
func (m *damageMonitor) Reports() uint64 { return m.reports.Load() }

// PrepareRepair implements [repair.Monitor].
func (m *damageMonitor) PrepareRepair(ctx context.Context) (possible bool, err error) {
	n := m.node
	ctx, done, err := n.life.Enter(ctx)
	if err != nil {
		return false, err
	}
	defer done()

	for plan := (repairPlan{node: n}); ; {
		// A partitioned node finds no source, but that says nothing about the other members.
		if err := n.ReadConsensus(ctx); err != nil {
			return false, err
		}

		source, obstacle := plan.findSource(ctx)
		switch {
		case source != "":
			m.persist() // the process may exit before run does that
			m.emittedRepairable.Store(m.current.Load() != nil)
			return true, nil
		case ctx.Err() != nil:
			return false, contextError(ctx)
		case !errors.Is(obstacle, errOtherRepairFirst):
			return false, nil
		}

		if !syncutil.Sleep(ctx, n.options.HeartbeatTimeout) {
			return false, obstacle
		}
	}
}

// description returns the text of the known damage for [Stats.Damage], or "" if there is none.
func (m *damageMonitor) description() string {
	if d := m.current.Load(); d != nil {
		return d.err.Error()
	}
	return ""
}

// persist stores the current damage, or its absence, in the data directory for the next start.
func (m *damageMonitor) persist() {
	err := m.node.volume.Update(func(id *datadir.Identity) {
		switch d := m.current.Load(); {
		case d == nil:
			id.DamagedState = ""
			id.Damage = ""
		case d.storeName != "": // without a name the store did not load, and an earlier record still applies
			id.DamagedState = d.storeName
			id.Damage = d.err.Error()
		}
	})
	if err != nil {
		m.node.warn(err, "cannot record the state store's corruption in the data directory")
	}
}

// scrub verifies the state store's SSTables in the background until the node stops.
func (m *damageMonitor) scrub() {
	if n := m.node; n.options.ScrubInterval > 0 && !n.options.InMemory {
		repair.Scrubber{Volume: n.volume, State: n.fsm.Store, Interval: n.options.ScrubInterval}.Run(n.life.Context)
	}
}

// run waits for damage, and records it in the data directory. Until the damage is gone, it
// re-verifies the tables (recheck), and avoids leadership and asks for a restart (whileDamaged). It
// repeats this until the node stops.
func (m *damageMonitor) run() {
	for {
		select {
		case <-m.found:
		case <-m.node.life.Context.Done():
			return
		}
		m.persist()

		ctx, cancel := context.WithCancel(m.node.life.Context)
		var rechecks sync.WaitGroup
		rechecks.Go(func() { m.recheck(ctx) })
		m.whileDamaged(ctx)
		cancel()
		rechecks.Wait()

		m.persist() // clears the record if the damage is gone
	}
}

// recheck periodically verifies all tables, and clears transient damage if they are intact and no
// new damage was reported during the check. Otherwise a short outage of shared storage would mark
// all replicas as damaged, and each would wait forever for a healthy source. It returns when ctx is
// done.
func (m *damageMonitor) recheck(ctx context.Context) {
	for wait := minRecheckDelay; ; wait = min(2*wait, maxRecheckDelay) {
		if !syncutil.Sleep(ctx, wait) {
			return
		}

		d := m.current.Load()
		if d == nil || !d.mayClear() {
			continue
		}
		// The swap fails if new damage was reported during the verification.
		if repair.Intact(ctx, m.node.fsm.Store()) && m.current.CompareAndSwap(d, nil) {
			m.node.logger.Info("all tables verify; the state is no longer marked as damaged")
		}
	}
}

// whileDamaged keeps the node from leading ("weakens" it), since a damaged leader could send no
// snapshots. It also emits Repairable when a restart would repair the node. It returns when ctx is
// done or the damage is gone.
func (m *damageMonitor) whileDamaged(ctx context.Context) {
	n := m.node
	var lastRepairable time.Time
	plan := repairPlan{node: n}
	for range syncutil.Every(ctx, 2*n.options.HeartbeatTimeout) {
		d := m.current.Load()
		if d == nil || d.storeName != n.fsm.Store().Name() { // recheck has cleared it, or a snapshot has replaced the state
			m.current.CompareAndSwap(d, nil)
			m.emittedRepairable.Store(false)
			n.weakness.Cancel() // the node may lead again
			return
		}

		// A follower is weakened again as soon as its previous period is over. For a leader, see
		// handover.
		if len(n.raft.OtherVoters()) > 0 && !n.raft.IsLeader() && !n.weakness.Active() {
			if err := m.weaken(ctx); err != nil {
				n.logger.Debug("cannot weaken the damaged node", "err", err)
			}
		}

		if time.Since(lastRepairable) < damageReminderInterval {
			continue
		}
		if source := plan.sourceIfRepairable(ctx); source != "" {
			lastRepairable = time.Now()
			m.emittedRepairable.Store(true)
			n.emit(Repairable{Source: source})
		}
	}
}

// handover is the [admin.Reason] of a leader whose state is damaged.
func (m *damageMonitor) handover(context.Context) *admin.Handover {
	if m.current.Load() == nil || m.node.raft.IsOnlyVoter() {
		return nil
	}
	return &admin.Handover{Why: errors.New("a leader whose state is damaged can send no snapshots"), Transfer: m.weaken}
}

// weaken keeps the node from leading for an hour, and transfers its leadership if it leads.
func (m *damageMonitor) weaken(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, m.node.options.RequestTimeout)
	defer cancel()
	return m.node.weaken(ctx, time.Hour)
}

// repairPlan decides when a running node asks for the restart that repairs it.
type repairPlan struct {
	node        *Node
	quorumSince time.Time // when the other voters were first seen to have quorum; zero if they lack it
	lastReason  string    // the last logged reason for postponing the repair
}

// maxWaitForOtherRepairs is how long a damaged node lets other damaged nodes restart first. They
// may never restart: they may have reached their repair limit, or their program may ignore
// Repairable.
const maxWaitForOtherRepairs = 2 * damageReminderInterval

var (
	errOtherRepairFirst = errors.New("waiting for another damaged node to restart first")
	errOnlyMember       = errors.New("no other member has a copy; keep the directory, and restore a backup")

	errOnlyMemberCannotRead = errors.New(errs.RetryAdvice("restart the node") +
		"keep the directory, and restore a backup: no other member has a copy")
)

// sourceIfRepairable returns a member from which a restart would repair this node now. Otherwise it
// returns "", and logs each new reason.
func (p *repairPlan) sourceIfRepairable(ctx context.Context) string {
	source, err := p.findSource(ctx)
	if err != nil && ctx.Err() == nil && err.Error() != p.lastReason {
		p.lastReason = err.Error()
		switch {
		case errors.Is(err, errOnlyMember):
			p.node.logger.Warn("the damaged state cannot be repaired", "reason", p.lastReason)
		case errors.Is(err, errOnlyMemberCannotRead):
			p.node.logger.Warn("the state cannot be read", "reason", p.lastReason)
		default:
			p.node.logger.Warn("the repair of the damaged state is postponed", "reason", p.lastReason)
		}
	}
	return source
}

// findSource returns a ready member with a healthy state that accepts repair connections. The error
// explains why the node should not restart now, for example because it would cost the quorum.
func (p *repairPlan) findSource(ctx context.Context) (string, error) {
	n := p.node
	if len(n.servers()) == 1 {
		if errs.MayBeTransient(n.damage.description()) {
			return "", errOnlyMemberCannotRead
		}
		return "", errOnlyMember
	}
	if time.Now().Before(n.repairer.retryAt) {
		return "", errors.New("the latest repair failed less than an hour ago")
	}
	if err := repair.Allowed(n.volume.Identity()); err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, n.options.RequestTimeout)
	defer cancel()
	members, err := n.memberPeers(ctx)
	if err != nil {
		return "", err
	}
	if err := p.checkQuorum(members); err != nil {
		return "", err
	}

	err = errors.New("no member has a healthy state")
	for _, m := range members {
		if m.Self || m.Stats == nil || !m.Stats.Ready || m.Stats.Damage != "" {
			continue
		}
		if free, known := n.stateRoot.Free(); known && m.Stats.StateSize > free {
			err = errors.New("the disk has no space for a second copy of the state")
			continue
		}

		// The status may have come without TLS, but a repair never falls back to plaintext.
		conn, dialErr := n.network.Dial(ctx, m.Address, wire.KindRepair)
		if dialErr == nil {
			_ = conn.Close()
			return m.Address, nil
		}
		err = fmt.Errorf("cannot fetch a healthy state: %w", dialErr)
	}
	return "", err
}

// checkQuorum returns an error unless the other voters keep quorum while this node restarts.
// Damaged nodes restart in address order, so that two of them do not rely on each other for quorum.
func (p *repairPlan) checkQuorum(members []MemberStatus) error {
	// ready counts the other voters that are ready. damagedAhead counts those among them that are
	// damaged too, and restart before this node.
	var voters, ready, damagedAhead int
	for _, m := range members {
		if !m.Voter {
			continue
		}
		voters++
		if m.Self || m.Stats == nil || !m.Stats.Ready {
			continue
		}
		ready++
		if m.Stats.Damage != "" && m.Address < p.node.address {
			damagedAhead++
		}
	}

	quorum := voters/2 + 1
	if ready < quorum {
		p.quorumSince = time.Time{}
		return errors.New("the other voters have no quorum without this node")
	}

	if p.quorumSince.IsZero() {
		p.quorumSince = time.Now()
	}
	if ready-damagedAhead < quorum && time.Since(p.quorumSince) < maxWaitForOtherRepairs {
		return errOtherRepairFirst
	}
	return nil
}
