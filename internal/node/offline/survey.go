package offline

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// survey summarizes the information about the cluster in a node's state store and log.
type survey struct {
	address   string // the node's address
	movedFrom string // the node's old address, if the cluster has not recorded the move yet

	clusterID string   // hexadecimal; empty if it is not known
	members   []string // of the latest configuration, sorted
	admitted  []string // addresses at which a process has been a member, now or earlier
	wasMember bool     // some configuration contains the node

	applied   uint64           // index of the last entry in the store
	last      storage.Position // the last entry in the store or the log
	unapplied uint64           // number of entries that are not applied yet
	term      uint64           // the highest term that the node has seen
	time      int64            // the state's time, see [storage.History]

	configIndex uint64           // log index of the latest configuration
	reached     storage.Position // the last log position that the store covers, see disk.Reached
}

// inspect reads the store and the log, and summarizes what they say about the cluster. It returns
// an error if this version cannot apply the log.
func inspect(id datadir.Identity, store *storage.Store, log *raftlog.Log) (*survey, error) {
	s, err := inspectReadOnly(id, store, log)
	if err != nil {
		return nil, err
	}

	term, err := log.Term()
	s.term = max(s.term, s.last.Term, term)
	return s, err
}

// inspectReadOnly is like inspect, for a log that was opened read-only and so has no stable store
// to read the term from.
func inspectReadOnly(id datadir.Identity, store *storage.Store, log *raftlog.Log) (*survey, error) {
	s := &survey{address: id.Address, movedFrom: id.MovedFrom, clusterID: id.ClusterID}
	if err := disk.CheckContinuity(store, log); err != nil {
		return nil, err
	}
	if err := s.readState(store); err != nil {
		return nil, err
	}
	return s, s.readLog(log)
}

// readState fills in what the state store knows. It must run before readLog.
func (s *survey) readState(store *storage.Store) error {
	applied, err := store.Applied()
	if err != nil {
		return err
	}

	marker, err := store.Marker()
	if err != nil {
		return err
	}
	latest, err := store.Configuration()
	if err != nil {
		return err
	}

	id, err := store.ClusterID()
	if err != nil {
		return err
	}
	if id != nil {
		s.clusterID = hex.EncodeToString(id)
	}

	history, err := store.History()
	if err != nil {
		return err
	}
	s.time = history.Time

	if s.reached, err = disk.Reached(store); err != nil {
		return err
	}
	s.applied = applied.Index
	s.last = s.reached
	s.term = max(applied.Term, marker.Term)

	addAdmitted := func(address string, _ []byte) error {
		s.admitted = append(s.admitted, address)
		return nil
	}
	return errors.Join(s.addConfiguration(marker.Configuration), s.addConfiguration(latest),
		store.Admitted(addAdmitted))
}

// addConfiguration takes a Raft configuration into account. The one with the highest index
// determines the members.
func (s *survey) addConfiguration(c storage.Configuration) error {
	if c.Index == 0 {
		return nil
	}

	decoded, err := consensus.DecodeConfiguration(c.Data)
	if err != nil {
		return err
	}

	var members []string
	for _, server := range decoded.Servers {
		members = append(members, string(server.ID))
	}

	s.wasMember = s.wasMember || slices.Contains(members, s.address) || slices.Contains(members, s.movedFrom)
	if c.Index >= s.configIndex {
		slices.Sort(members)
		s.configIndex = c.Index
		s.members = members
	}
	return nil
}

// readLog adds what the log's entries say about the cluster. readState must have run.
func (s *survey) readLog(log raft.LogStore) error {
	return eachEntry(log, func(entry *raft.Log) error {
		if err := s.addEntry(entry); err != nil {
			return fmt.Errorf("log entry %d: %w", entry.Index, err)
		}
		return nil
	})
}

// addEntry takes a log entry into account. It returns an error if the entry is unapplied, and this
// version could not apply it.
func (s *survey) addEntry(entry *raft.Log) error {
	if entry.Type == raft.LogConfiguration {
		if err := s.addConfiguration(storage.Configuration{Index: entry.Index, Data: entry.Data}); err != nil {
			return err
		}
	}

	if entry.Index <= s.reached.Index { // the store already covers the entry
		return nil
	}
	s.last = storage.Position{Index: entry.Index, Term: entry.Term}
	if !raftlog.IsForState(entry) {
		return nil
	}

	s.unapplied++
	if _, err := command.DecodeStamp(entry.Extensions); err != nil || entry.Type != raft.LogCommand {
		return err
	}
	c, err := command.Decode(entry.Data)
	if err != nil {
		return err
	}

	switch latest := command.SupportedLevels.Latest().Number; {
	case c.Kind == command.KindInit && s.clusterID == "": // only the first such entry sets the ID
		s.clusterID = hex.EncodeToString(c.ClusterID)
	case c.Kind == command.KindLevel && c.Level > latest: // a feature level that this version lacks
		return &statemachine.OutdatedError{Level: c.Level, Since: c.Since, Supported: latest}
	}
	return nil
}

// eachEntry calls fn with each entry of a log, in order.
func eachEntry(log raft.LogStore, fn func(*raft.Log) error) error {
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	last, err := log.LastIndex()
	if err != nil {
		return err
	}

	for i := first; i <= last && last > 0; i++ {
		var entry raft.Log
		if err := log.GetLog(i, &entry); err != nil {
			return err
		}
		if err := fn(&entry); err != nil {
			return err
		}
	}
	return nil
}
