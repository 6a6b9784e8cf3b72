package skifftest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/storage/disk"
)

// siteSize is the number of machines in a site. It is small, so that addresses are reused.
const siteSize = 7

// A site is a cluster with spare machines, and the procedures of docs/membership.md. It is in this
// package because it moves disks between machines.
type site struct {
	*Cluster
	roles     [siteSize]role
	inspected [siteSize]atomic.Pointer[inspectedNode] // the latest node that boot has started
	tune      func(*skiff.Options)
	unsettled bool // a member may lack its admission or its new address
}

// role is what the operator wants a machine to be. The zero value is a spare machine.
type role struct {
	member, voter bool
	initial       bool // it starts with Peers, and otherwise with Join
	movedFrom     string
}

type inspectedNode struct {
	node *skiff.Node
	testhook.Parts
}

func newSite(t *testing.T, voters int, seed uint64, tune func(*skiff.Options)) *site {
	t.Cleanup(func() { time.Sleep(2 * time.Second) }) // goleveldb's buffer pool outlives Close
	s := &site{tune: tune}
	s.Cluster = New(t, voters, WithSeed(seed), WithOptions(func(_ int, o *skiff.Options) { tune(o) }))
	for i := range siteSize {
		if i < voters {
			s.roles[i] = role{member: true, voter: true, initial: true}
		} else {
			s.members.add(s.newDisk())
		}
	}
	return s
}

func (s *site) isMember(i int) bool { return s.roles[i].member }
func (s *site) isVoter(i int) bool  { return s.roles[i].member && s.roles[i].voter }
func (s *site) isSpare(i int) bool  { return !s.roles[i].member }
func (s *site) isUp(i int) bool     { return s.isMember(i) && s.Node(i) != nil }
func (s *site) isDown(i int) bool   { return s.isMember(i) && s.Node(i) == nil }

// machinesThat returns the numbers of the machines that satisfy a condition.
func machinesThat(satisfy func(i int) bool) (all []int) {
	for i := range siteSize {
		if satisfy(i) {
			all = append(all, i)
		}
	}
	return all
}

// boot starts the node on a machine, with the options of its role.
func (s *site) boot(i int) {
	r, m := s.roles[i], s.mustMember(i)
	o := skiff.Options{
		Dir:              fmt.Sprint("disk ", i),
		Transport:        s.Transport(s.Address(i)),
		MovedFrom:        r.movedFrom,
		HeartbeatTimeout: heartbeatTimeout,
	}
	s.tune(&o)
	if r.initial {
		o.Peers = m.peers
	} else {
		o.Nonvoter = !r.voter
		for _, j := range machinesThat(func(j int) bool { return s.isMember(j) && j != i }) {
			o.Join = append(o.Join, s.Address(j))
		}
	}

	s.net.Up(machineAddress(i))
	var hook testhook.Test
	n, err := skiff.New(s.Address(i), o)
	if err == nil {
		err = n.Start(testhook.With(disk.With(context.Background(), m.disk), &hook))
	}
	if err != nil {
		s.t.Fatalf("start node %d: %v", i, err)
	}

	m.instance.Store(&instance{node: n, db: n.DB()})
	s.inspected[i].Store(&inspectedNode{n, hook.Parts})
}

// join makes a spare machine a member, with the disk that it has.
func (s *site) join(i int, voter bool) {
	s.roles[i], s.unsettled = role{member: true, voter: voter}, true
	s.boot(i)
}

// move starts a spare machine with the disk of a member that is down.
func (s *site) move(from, to int) {
	s.Kill(to)
	s.mustMember(to).disk, s.mustMember(from).disk = s.mustMember(from).disk, s.newDisk()
	s.roles[to] = role{member: true, voter: s.roles[from].voter, movedFrom: s.Address(from)}
	s.roles[from], s.unsettled = role{}, true
	s.boot(to)
}

// leave removes a member. If the first attempt fails, it repairs all faults.
func (s *site) leave(i int) {
	s.roles[i].member = false
	err := errors.New("no member is up")
	for try := range 30 {
		if up := machinesThat(s.isUp); len(up) > 0 {
			ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
			err = s.DB(up[try%len(up)]).Cluster().Leave(ctx, s.Address(i))
			cancel()
		}
		if errors.Is(err, skiff.ErrNotMember) {
			s.settle() // an earlier attempt has succeeded, but may not be committed yet
			return
		}
		if err == nil {
			return
		}

		s.repair()
		time.Sleep(200 * time.Millisecond)
	}
	s.t.Fatalf("remove node %d: %v", i, err)
}

// repair ends all faults, and starts the members that are down.
func (s *site) repair() {
	s.Heal()
	s.SetLinks(Link{})
	for i := range siteSize {
		s.HealDisk(i)
		s.Resume(i)
	}
	for _, i := range machinesThat(s.isDown) {
		s.boot(i)
	}
}

// settle repairs all faults, and waits until all members have their roles.
func (s *site) settle() {
	s.repair()
	s.awaitRoles()
	s.unsettled = false
}

// awaitRoles waits until the members that are up are ready, and know the intended membership.
func (s *site) awaitRoles() {
	var err error
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		s.wantNoneStopped()
		if !slices.ContainsFunc(machinesThat(s.isUp), func(i int) bool { err = s.checkRole(i); return err != nil }) {
			return
		}
	}
	s.t.Fatalf("the cluster does not settle: %v", err)
}

func (s *site) checkRole(i int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	n := s.Node(i)
	err := n.WaitReady(ctx)
	if err == nil && s.isVoter(i) {
		err = n.Join(ctx, s.Address(i)) // its promotion may have been deferred
	}
	if err == nil {
		err = n.ReadConsensus(ctx)
	}
	if got, want := len(n.Stats().Peers), len(machinesThat(s.isMember)); err == nil && got != want {
		err = fmt.Errorf("node %d lists %d members, want %d", i, got, want)
	}
	return err
}

// wantNoneStopped ends the test if a node has stopped itself, unless it was removed.
func (s *site) wantNoneStopped() {
	for i, r := range s.roles {
		if n := s.Node(i); n != nil && n.Err() != nil && (r.member || !errors.Is(n.Err(), skiff.ErrNodeRemoved)) {
			s.t.Fatalf("node %d (%+v) has stopped itself: %v", i, r, n.Err())
		}
	}
}
