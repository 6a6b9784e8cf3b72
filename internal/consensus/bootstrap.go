package consensus

import "github.com/skiffdb/skiff/internal/storage/raftlog"

// ForgetBootstrap lets a node with no log and no state retry its bootstrap after a crash during the
// first attempt. Call it only while raft is not running.
//
// raft.BootstrapCluster stores term 1 before it writes the first entry. It refuses to run again if
// a term is stored, because a term may come from a vote. Term 1 cannot: a candidate has the first
// entry, and so requests votes in term 2 or later.
func ForgetBootstrap(log *raftlog.Log) error {
	if term, err := log.Term(); err != nil || term != 1 {
		return err
	}
	return log.SetTerm(0)
}
