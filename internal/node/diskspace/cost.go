package diskspace

import (
	"slices"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

const (
	// maxControlRecord is the largest size of a control record's key and value, in bytes. Control
	// records are small internal keys, such as leases, that may still be written on full disks.
	maxControlRecord = 16 << 10
	// controlBudget is how many bytes the control records of one prefix may grow by on full disks.
	// Each prefix has its own budget, so that a flood of locks cannot block 'mirror promote'.
	controlBudget = 256 << 10
)

// Cost describes how much data a command adds to the state store. It distinguishes user data from
// control records: small internal keys, such as leases and locks, that may still be written when
// the disks are full.
type Cost struct {
	writes  bool // the command puts or deletes keys
	session bool // the command opens, uses or closes a session; each client sends such commands
	data    bool // the command puts keys other than control records (keyspace.ControlRecords)
	// growth is the number of bytes by which control records grow, by prefix. Overwriting a record
	// with a value of the same size is free, so heartbeats never use up a budget.
	growth map[keyspace.Space]int64
}

// DataCost is the cost of a command that adds data.
var DataCost = Cost{writes: true, data: true}

// CostOf returns the cost of a command. storedSize returns the size of a key's value, if the key
// exists. Any put other than that of a control record (a small internal key, such as a lease) makes
// the cost DataCost.
func CostOf(c *command.Command, storedSize func(key []byte) (size int, exists bool)) Cost {
	cost := Cost{growth: map[keyspace.Space]int64{}}
	switch c.Kind {
	case command.KindRegister, command.KindWrite, command.KindResolve, command.KindEnd:
		cost.session = true
	}

	for _, w := range c.Writes {
		for _, op := range w.Ops {
			cost.writes = true
			switch instruction, _ := w.Classify(&op); instruction {
			case command.TTLRelease, command.TTLLabel, command.TTLUnlabel:
				return DataCost // it rewrites the value of the key
			}
			if op.Kind == command.OpDelete {
				continue
			}

			size := len(op.Key) + len(op.Value)
			i := slices.IndexFunc(keyspace.ControlRecords, func(s keyspace.Space) bool { return s.Has(op.Key) })
			if i < 0 || size > maxControlRecord { // not a control record, or too large for one
				return DataCost
			}

			if op.Kind == command.OpAppend { // creates a new key, with a generated suffix
				size += command.SuffixLen
			} else if oldSize, exists := storedSize(op.Key); exists {
				size = max(len(op.Value)-oldSize, 0)
			}
			cost.growth[keyspace.ControlRecords[i]] += int64(size)
		}
	}
	return cost
}

// budget is the number of bytes by which control records (small internal keys, such as leases) have
// grown while the disks are full, by prefix. Each prefix may spend up to controlBudget.
type budget map[keyspace.Space]int64

// spend adds a command's growth if all of it fits, and reports whether it did.
func (b budget) spend(c Cost) bool {
	for prefix, bytes := range c.growth {
		if b[prefix]+bytes > controlBudget {
			return false
		}
	}
	for prefix, bytes := range c.growth {
		b[prefix] += bytes
	}
	return true
}
