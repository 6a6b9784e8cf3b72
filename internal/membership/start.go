package membership

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// ErrJoinsItself means that a node without data was configured to join only itself.
var ErrJoinsItself = errors.New("names the node itself only, which has no data; " +
	"name a member of the cluster to join, or set neither Join nor Peers to bootstrap a single-node cluster")

// Open loads a node's membership state from its data directory. The Raft log and the state store
// must be open, and raft must not have started.
func Open(c Config) (*Member, error) {
	empty, err := isEmpty(c.Log, c.State.Store())
	if err != nil {
		return nil, err
	}

	id := c.Directory.Identity()
	joining, joinAddresses, err := decideJoining(id, empty, c)
	if err != nil {
		return nil, err
	}
	rejoin := decideRejoin(id, !empty && !joining, c) // before c.Join is replaced

	c.Join = joinAddresses
	m := newMember(c)
	m.Rejoin = rejoin
	m.Bootstrapper.joining.Store(joining)
	if err := m.Bootstrapper.loadInitialMembers(id, empty); err != nil {
		return nil, err
	}

	m.leaving.Store(id.Gone == datadir.Leaving) // it asked to leave, and has not seen the result
	m.Bootstrapper.usedRecently = empty || time.Since(time.Unix(id.Used, 0)).Abs() < recentUseWindow
	m.Bootstrapper.startedUntried = id.Untried
	m.admission = &admission{logReaches: m.logReaches, incarnation: incarnationOf(id)}
	m.RollbackDetector.stickiness = id.Stickiness

	if !empty {
		// A leader may hold a lease that this node confirmed before the restart. The node must not
		// vote until that lease has expired.
		m.RollbackDetector.stickiness = max(m.RollbackDetector.stickiness, c.HeartbeatTimeout)
		m.admission.noVotesUntil = time.Now().Add(m.RollbackDetector.stickiness)
	}
	stillAdmitted := !empty && !joining && !id.RolledBack && id.Diverged == 0
	m.succession = newSuccession(id, stillAdmitted)
	if stillAdmitted {
		m.admission.grant(storage.Position{Index: id.AdmittedIndex, Term: id.AdmittedTerm})
	}

	if err := m.forgetUnfinished(c, empty, joining); err != nil {
		return m, err
	}
	return m, m.resumeFromDirectory()
}

// forgetUnfinished removes what an interrupted bootstrap or move has left in the directory of a node
// that is not a member yet.
func (m *Member) forgetUnfinished(c Config, empty, joining bool) error {
	var bootstrapErr, moveErr error
	if empty {
		bootstrapErr = consensus.ForgetBootstrap(c.Log)
	}
	if empty || joining {
		moveErr = m.forgetMove() // there is nothing to move
	}
	return errors.Join(bootstrapErr, moveErr)
}

// resumeFromDirectory stores this start and a pending move, and loads the stored peers and cluster ID.
func (m *Member) resumeFromDirectory() error {
	if err := m.recordNewStart(); err != nil {
		return err
	}
	if err := m.RollbackDetector.loadPeers(); err != nil {
		return err
	}
	if err := m.beginMove(); err != nil {
		return err
	}
	return m.loadClusterID()
}

func newMember(c Config) *Member {
	m := &Member{config: c, applied: make(chan struct{}, 1), clusterIDSet: make(chan struct{}, 1)}
	m.Bootstrapper = &Bootstrapper{
		Member:         m,
		switchedToJoin: make(chan struct{}),
		notices:        make(chan struct{}, 1),
		claimed:        make(chan struct{}, 1),
		called:         make(chan struct{}, 1),
		peersWithoutID: make(chan string, 1),
		nextNotice:     make(chan struct{}),
	}
	m.RollbackDetector = &RollbackDetector{
		Member:           m,
		saveDue:          make(chan struct{}, 1),
		suspected:        make(chan struct{}, 1),
		needsReadmission: make(chan struct{}, 1),
	}
	return m
}

// isEmpty reports whether a node has neither a log nor a state. It also returns an error if the
// stored Raft term is older than the node's data, which means that the term and the vote were lost.
func isEmpty(log *raftlog.Log, state *storage.Store) (bool, error) {
	last, err := log.LastIndex()
	if err != nil {
		return false, err
	}
	marker, err := state.Marker()
	if err != nil {
		return false, err
	}
	applied, err := state.Applied()
	if err != nil {
		return false, err
	}
	return last == 0 && marker.Index == 0, log.CheckTerm(max(applied.Term, marker.Term))
}

// decideJoining returns whether a node must be added to an existing cluster, and which nodes it
// asks to add it. empty means that the node has neither a log nor a state. An empty node with both
// Peers and nodes to join is an initial member, and bootstraps with its Peers.
//
// A restart alone does not make a removed node a member again: an operator must request that. A
// node that left only because of LeaveOnStop rejoins through its Peers.
func decideJoining(id datadir.Identity, empty bool, c Config) (joining bool, joinAddresses []string, err error) {
	joinAddresses = c.Join
	switch {
	case id.Gone == datadir.Left, id.Gone == datadir.Removed: // a former member
		if id.Gone == datadir.Left && c.LeaveOnStop && !c.joins() {
			joinAddresses = c.Peers
		}
		namesNoOther := len(joinAddresses) == 0 || isOnly(c.Address, joinAddresses)
		if !c.AwaitJoin && namesNoOther && c.Discover == nil {
			return false, nil, fmt.Errorf("%w (%s): start with Join (--join MEMBER) to become a member again, "+
				"or move the data directory away to start as a new node",
				errs.ErrNodeRemoved, id.Gone)
		}
		joining = true
	case empty:
		mayBootstrap := len(c.Peers) > 0 || c.Expect != 0
		joining = c.AwaitJoin || c.joins() && !mayBootstrap
	}

	knowsOnlyItself := c.Discover == nil && isOnly(c.Address, joinAddresses)
	if joining && !c.AwaitJoin && knowsOnlyItself {
		return false, nil, ErrJoinsItself
	}
	return joining, joinAddresses, nil
}

// Rejoin says whether the node's next start, with the same configuration, would join the cluster
// again if this run ends with a removal.
type Rejoin struct {
	// AfterRemoval applies to a removal during this run.
	AfterRemoval bool
	// AfterRemovalWhileDown applies to an earlier removal, of which the node learns in this run. It
	// is false unless the node has started as a member.
	AfterRemovalWhileDown bool
}

// decideRejoin predicts the result of decideJoining at the next start. id is from before this run.
func decideRejoin(id datadir.Identity, startsAsMember bool, c Config) Rejoin {
	joinsIf := func(gone string) bool {
		joining, _, _ := decideJoining(datadir.Identity{Gone: gone}, false /* empty */, c) // false with an error
		return joining
	}

	goneWhileDown := datadir.Removed
	if id.Gone == datadir.Leaving { // see Expel
		goneWhileDown = datadir.Left
	}

	return Rejoin{
		AfterRemoval:          joinsIf(datadir.Removed),
		AfterRemovalWhileDown: startsAsMember && joinsIf(goneWhileDown),
	}
}

// joins reports whether the node is configured to join a cluster.
func (c *Config) joins() bool { return len(c.Join) > 0 || c.Discover != nil }

// recordNewStart increments the start number and stores a new nonce. From then on the data
// directory differs from all earlier copies of it.
func (m *Member) recordNewStart() error {
	var nonce [8]byte
	rand.Read(nonce[:]) // never fails
	err := m.config.Directory.Update(func(i *datadir.Identity) {
		// Stickiness is the longest time for which the node may promise a leader not to vote.
		i.Stickiness = max(i.Stickiness, m.config.HeartbeatTimeout)
		i.Start++
		i.StartNonce = hex.EncodeToString(nonce[:])
		i.Used = time.Now().Unix()
	})
	m.thisStart = wire.Start{Number: m.config.Directory.Identity().Start, Nonce: binary.BigEndian.Uint64(nonce[:])}
	return err
}

// admittedStart returns the number and nonce of this node's latest start, which other members
// record to detect a rollback of its disk. It is zero until the node is admitted.
func (m *Member) admittedStart() wire.Start {
	if !m.Admitted() {
		return wire.Start{}
	}
	return m.thisStart
}

// incarnationOf decodes the incarnation, the random ID of a data directory.
func incarnationOf(id datadir.Identity) (i wire.Incarnation) {
	_, _ = hex.Decode(i[:], []byte(id.Incarnation)) // validated by datadir
	return i
}
