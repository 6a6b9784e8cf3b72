package repair

import "context"

// Monitor is a running node's knowledge of its own corruption. Package leveldb needs it to hold
// back writes: a node's events are asynchronous, and none says that a repair is impossible.
type Monitor interface {
	// Reports returns how often the node has hit corruption. It grows before a failed read returns.
	Reports() uint64
	// PrepareRepair reports whether a restart could now fetch a healthy state without costing the
	// quorum. If so, any known damage has been recorded for the next start. An error means that the
	// answer is unknown.
	PrepareRepair(context.Context) (possible bool, err error)
}

// MonitorOf returns the Monitor of a *skiff.Node, a type that this package cannot import. Package
// skiff sets it during its initialization.
var MonitorOf func(node any) Monitor
