// Package descriptors divides the process's file descriptor limit among a node's uses. It also
// retries operations that fail for lack of descriptors: that is not a disk failure, so the node
// need not stop.
package descriptors

import (
	"errors"
	"math"
	"sync/atomic"
	"syscall"
	"time"
)

// Limits are a node's file descriptor quotas, for the uses that have no other limit.
type Limits struct {
	Clients  int // connections from clients
	Arriving int // connections that have not completed the handshake
	HTTP     int // connections to the node's monitoring HTTP server
	Tables   int // table files that the state store keeps open
}

// reserve is the number of descriptors set aside for the files that a node always has open, and for
// its connections with other members.
const reserve = 40

// maxArriving caps Limits.Arriving when the descriptor limit is very high, because each such
// connection also costs memory.
const maxArriving = 1 << 10

// maxHTTP is enough for monitoring: each client needs one connection, and only from time to time.
const maxHTTP = 1 << 6

// Plan returns the limits for this process. Clients get half of the descriptors that the reserve
// leaves.
func Plan() Limits { return plan(limit()) }

// plan divides a descriptor limit. The table files get what the connections leave.
func plan(limit int) Limits {
	free := max(limit-reserve, 16) // the minimum leaves each use at least two descriptors
	arriving := min(free/8, maxArriving)
	http := min(max(free/16, 2), maxHTTP)
	clients := free / 2
	return Limits{Clients: clients, Arriving: arriving, HTTP: http, Tables: free - clients - arriving - http}
}

// PerNode is the number of descriptors that each node always has open: the files of its Raft log
// and state store, and its connections with other members.
const PerNode = 20

// TablesPerStore returns how many table files the state store of a process's only node may keep
// open. After a snapshot transfer, open views keep the previous store open too, so each store gets
// half of Tables. Under a low limit it gets goleveldb's default instead, as far as Tables allows.
func (l Limits) TablesPerStore() int {
	const goleveldbDefault = 500
	return max(l.Tables/2, min(l.Tables, goleveldbDefault))
}

// TablesPerGroup returns how many table files a node may keep open if its process runs many nodes,
// one per Raft group.
func (l Limits) TablesPerGroup() int { return max(l.Tables/512, 16) }

// LogSegments returns how many files of the Raft log a process may keep open for lagging members.
// They have no quota of their own, so they are few enough to fit into what the other uses leave.
func (l Limits) LogSegments() int { return l.Tables / 8 }

// unlimited is the limit to assume if the system does not report a limit.
const unlimited = math.MaxInt32

// Exhausted reports whether err means that the process, or the system, has no descriptor left.
func Exhausted(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// Await's total timeout, and the bounds of its exponential backoff.
const (
	awaitTimeout = 30 * time.Second
	firstWait    = 5 * time.Millisecond
	lastWait     = 500 * time.Millisecond
)

// waiting counts the calls of Await whose first attempt has failed. It is global, like the limit.
var waiting atomic.Int32

// Awaited reports whether any goroutine of this process is waiting for a descriptor.
func Awaited() bool { return waiting.Load() > 0 }

// Await calls open, and retries for up to 30 seconds while it fails for lack of file descriptors.
func Await[T any](open func() (T, error)) (T, error) {
	wait := firstWait
	for begun := time.Now(); ; wait = min(2*wait, lastWait) {
		opened, err := open()
		if !Exhausted(err) || time.Since(begun) >= awaitTimeout {
			return opened, err
		}
		if wait == firstWait {
			waiting.Add(1)
			defer waiting.Add(-1)
		}
		time.Sleep(wait)
	}
}

// AwaitDone is Await for a function that returns only an error.
func AwaitDone(do func() error) error {
	_, err := Await(func() (struct{}, error) { return struct{}{}, do() })
	return err
}
