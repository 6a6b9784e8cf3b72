package faults

import (
	"context"
	"strconv"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// StaleReads is a workload with writers, and with readers that each make stale reads on one node. A
// node's DB must always show the state at some log index, and that index must not decrease while
// the node runs. So a reader that has seen a write must also see all earlier writes, on any key.
// The same holds for linearizable reads through that DB.
var StaleReads = Workload{"stale reads", func(s *scope) work { return &staleReads{scope: s} }}

const staleKeys = 6

// staleReads holds the writes and reads of all clients.
type staleReads struct {
	*scope
	writes   []versionedWrite // acknowledged writes only
	sessions []*staleSession
	numbers  int
}

func (s *staleReads) begin(context.Context) error { return nil }

func (s *staleReads) client(cl *client) (step func()) {
	session := &staleSession{}
	cl.pinned = true
	return func() {
		db := s.sticky(cl, session.db)
		if db == nil || cl.rnd.IntN(4) == 0 {
			s.write(cl)
			return
		}
		if session.db != db {
			session = s.open(cl, db)
		}
		s.read(cl, session)
	}
}

// sticky returns last while its node is running. Otherwise it returns the DB of the next node that
// is up, or nil.
func (s *staleReads) sticky(cl *client, last *skiff.DB) (next *skiff.DB) {
	members := s.nodes.Members()
	for i := range members {
		db := s.nodes.DB(members[(cl.home+i)%len(members)])
		switch {
		case db != nil && db == last:
			return db
		case next == nil:
			next = db
		}
	}
	return next
}

func (s *staleReads) open(cl *client, db *skiff.DB) *staleSession {
	s.mu.Lock()
	defer s.mu.Unlock()
	session := &staleSession{db: db, client: cl.id}
	s.sessions = append(s.sessions, session)
	return session
}

func (s *staleReads) register(key int) []byte { return s.key(strconv.Itoa(key)) }

// write writes the same number to two keys in one batch.
func (s *staleReads) write(cl *client) {
	ctx, cancel := cl.opContext()
	defer cancel()
	s.mu.Lock()
	s.numbers++
	w := versionedWrite{number: s.numbers}
	s.mu.Unlock()
	copy(w.keys[:], cl.rnd.Perm(staleKeys))
	var b leveldb.Batch
	for _, key := range w.keys {
		b.Put(s.register(key), []byte(strconv.Itoa(w.number)))
	}
	version, err := cl.db().WriteIf(ctx, &b)
	if s.wrote(err) != applied {
		return
	}
	w.version = version
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writes = append(s.writes, w)
}

// read reads a key, mostly with a stale read.
func (s *staleReads) read(cl *client, session *staleSession) {
	ctx, cancel := cl.opContext()
	defer cancel()
	db := session.db
	if cl.rnd.IntN(10) > 0 {
		db = db.WithConsistency(skiff.StaleReads)
	}
	r := staleRead{key: cl.rnd.IntN(staleKeys)}
	value, version, err := db.GetVersioned(ctx, s.register(r.key))
	if !s.answered(err) {
		return
	}
	if err == nil {
		r.version, r.number = version, atoi(string(value))
	}
	session.reads = append(session.reads, r)
}

func (s *staleReads) check(context.Context) {
	s.t.Helper()
	for _, wrong := range checkStale(s.writes, s.sessions) {
		s.failf("%s", wrong)
	}
}
