package skifftest

import (
	"sync"
	"sync/atomic"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

// member is one node of a cluster, whether it is up or not.
type member struct {
	instance atomic.Pointer[instance] // nil while it is down
	disk     *simdisk.Disk
	// clockOffset is how far the node's wall clock is ahead, in microseconds.
	clockOffset atomic.Int64

	// Used only by the test's own goroutine.
	diskCopy          simdisk.Copy // made by CopyDisk; valid if hasDiskCopy is set
	hasDiskCopy       bool
	peers             []string // initial members except itself; nil if it was added later
	wiped             bool     // its disk was wiped or rolled back, and Settle has not returned since
	nonvoter          bool     // its options ask for a read replica
	leavesOnStop      bool     // it was last started with LeaveOnStop
	left              bool     // it was stopped with LeaveOnStop, and Settle has not returned since
	killedWithMachine bool     // killed with its machine, and not restarted since
}

// mustRejoin reports whether the cluster may have to admit the member again.
func (m *member) mustRejoin() bool { return m.wiped || m.left }

// instance is one run of a node, from a start until it is stopped or killed.
type instance struct {
	node     *skiff.Node
	db       *skiff.DB
	services *services // nil without WithService
}

// members are the members of a cluster.
type members struct {
	mu  sync.Mutex
	all []*member // by number; nil after removal
}

// add adds a node, and returns its number.
func (m *members) add(disk *simdisk.Disk) (i int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.all = append(m.all, &member{disk: disk})
	return len(m.all) - 1
}

func (m *members) remove(i int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.all[i] = nil
}

// get returns a node, or nil if it does not exist.
func (m *members) get(i int) *member {
	m.mu.Lock()
	defer m.mu.Unlock()
	if i < 0 || i >= len(m.all) {
		return nil
	}
	return m.all[i]
}

// numbers returns the numbers of the nodes that have not been removed, in ascending order.
func (m *members) numbers() (numbers []int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, member := range m.all {
		if member != nil {
			numbers = append(numbers, i)
		}
	}
	return numbers
}
