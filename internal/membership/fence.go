package membership

import (
	"maps"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Fence tracks the admission entries in the Raft log, including entries that are not applied yet.
// Like a Raft configuration, an admission takes effect as soon as it is in the log. Every node in
// the majority that commits an admission therefore rejects the older process, even before it learns
// of the commit. Fence implements raftlog.Observer and is safe for concurrent use.
type Fence struct {
	changed func() // called when an admission entry is appended

	mu       sync.Mutex
	admitted map[uint64]admittedProcess // by log index
}

// admittedProcess is the process that an admission entry admits.
type admittedProcess struct {
	address  string
	identity wire.Identity
}

// NewFence returns a Fence that calls changed whenever an admission entry is appended, before the
// entry is stored.
func NewFence(changed func()) *Fence {
	return &Fence{changed: changed, admitted: map[uint64]admittedProcess{}}
}

// Appending implements raftlog.Observer. It records the admission entries among logs.
func (f *Fence) Appending(logs []*raft.Log) {
	found := false
	for _, l := range logs {
		if process, ok := admissionIn(l); ok {
			found = true
			f.mu.Lock()
			f.admitted[l.Index] = process
			f.mu.Unlock()
		}
	}
	if found {
		f.changed()
	}
}

// admissionIn returns the process that a log entry admits, if any. The identity consists of the ID
// of the process's data directory (incarnation), and the entry's term and index. admissionIn
// ignores entries that fail to decode: the state machine stops at such an entry.
func admissionIn(l *raft.Log) (process admittedProcess, ok bool) {
	if l.Type != raft.LogCommand || !command.IsAdmit(l.Data) {
		return process, false
	}
	c, err := command.Decode(l.Data)
	if err != nil {
		return process, false
	}
	identity := wire.Identity{Incarnation: wire.Incarnation(c.Incarnation), Term: l.Term, Index: l.Index}
	return admittedProcess{address: c.Address, identity: identity}, true
}

// Removed implements raftlog.Observer. It forgets the admissions from first to last, inclusive.
func (f *Fence) Removed(first, last uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.admitted, func(index uint64, _ admittedProcess) bool { return first <= index && index <= last })
}

// latest returns the process at address whose admission entry is the latest in the log, if any.
func (f *Fence) latest(address string) (latest wire.Identity, known bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, process := range f.admitted {
		if process.address == address && (!known || process.identity.Later(latest)) {
			latest, known = process.identity, true
		}
	}
	return latest, known
}
