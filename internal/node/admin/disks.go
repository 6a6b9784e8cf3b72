package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
)

// An in-memory voter loses its log at each restart, and only a quorum of the others can readmit it.
// Beside one voter with a disk, a single restart would end the quorum for good. So while a voter has
// a disk, the leader promotes an in-memory member only on an operator's request.

var errInMemory = errors.New("it stays a nonvoter, because a restart would lose its vote; " +
	"give it a directory, or confirm that role with Nonvoter (--nonvoter)")

// disks records which members have a data directory, by their latest Hello. The leader asks each
// member after it has started, see Locations. The zero value is ready to use. It is safe for
// concurrent use.
type disks struct {
	mu       sync.Mutex
	inMemory map[string]bool // by address; absent if unknown
}

func (d *disks) record(address string, h membership.Hello) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.inMemory == nil {
		d.inMemory = map[string]bool{}
	}
	d.inMemory[address] = h.InMemory
}

// keepOnly forgets the addresses that are not among the servers.
func (d *disks) keepOnly(servers []raft.Server) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.inMemory, func(address string, _ bool) bool {
		_, member := consensus.Find(servers, address)
		return !member
	})
}

func (d *disks) lookup(address string) (inMemory, known bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	inMemory, known = d.inMemory[address]
	return inMemory, known
}

// voterHasDisk reports whether this node, a voter, has a data directory, or knows of another voter
// that has. A voter that has never answered does not count, or an in-memory cluster could not
// replace it.
func (l *Leader) voterHasDisk() bool {
	return !l.config.InMemory || slices.ContainsFunc(consensus.Voters(l.Servers()), func(s raft.Server) bool {
		inMemory, known := l.disks.lookup(string(s.ID))
		return known && !inMemory
	})
}

// lacksDisk reports whether a member is known to run in memory while a voter has a disk.
func (l *Leader) lacksDisk(address string) bool {
	inMemory, _ := l.disks.lookup(address)
	return inMemory && l.voterHasDisk()
}

// askLacksDisk is lacksDisk for a member that may have just started.
func (l *Leader) askLacksDisk(ctx context.Context, address string) (bool, error) {
	if !l.voterHasDisk() {
		return false, nil
	}

	h, err := l.Hello(ctx, address)
	if err != nil {
		return false, err
	}
	l.disks.record(address, h)
	return h.InMemory, nil
}
