package consensus

import "github.com/hashicorp/raft"

// keyTerm is raft's key for its current term.
const keyTerm = "CurrentTerm"

// heartbeatLock is held while raft handles a heartbeat outside its main goroutine. It is a channel,
// because its holder may wait for the disk, and testing/synctest cannot wait at a sync.Mutex.
type heartbeatLock chan struct{}

func (l heartbeatLock) lock()   { l <- struct{}{} }
func (l heartbeatLock) unlock() { <-l }

// termStore is a stable store that keeps raft's term in memory from falling.
//
// raft sets its term in two steps without a lock: on disk, and then in memory (raft.go,
// setCurrentTerm). A heartbeat for a candidate sets the same term again, outside the main goroutine.
// If the main goroutine raised the term between that heartbeat's two steps, the second step would
// lower it. The member would then let the old leader replace entries of the new one.
//
// So the main goroutine waits between its own two steps for the heartbeat in progress. A later
// heartbeat finds the higher term on disk, and the log's stable store ends its goroutine.
type termStore struct {
	raft.StableStore
	term       func() uint64 // raft's term in memory
	heartbeats heartbeatLock
}

// SetUint64 implements raft.StableStore.
func (s termStore) SetUint64(key []byte, value uint64) error {
	err := s.StableStore.SetUint64(key, value)
	// Only the main goroutine raises the term, see SetHeartbeatHandler.
	if string(key) == keyTerm && value > s.term() {
		s.heartbeats.lock()
		s.heartbeats.unlock()
	}
	return err
}
