package command

import (
	"cmp"
	"slices"
	"sync"
)

// MaxAllRemembered is a soft limit on the total weight of all sessions, which is roughly the number
// of write outcomes that they store; see MaxRemembered. Above the limit, each session that changes
// is trimmed to an equal share. Idle sessions keep the larger shares that they got when there were
// fewer sessions, so the total can reach several times the limit.
const MaxAllRemembered = 1 << 19

// Sessions is the state machine's session table, kept in least-recently-used order. The cost of an
// operation does not depend on the number of sessions. It is not safe for concurrent use, except
// that [Sessions.CloseIdleCommands] may be called at any time.
type Sessions struct {
	weight int // total weight of all sessions

	mu   sync.Mutex // held to modify the fields below, and by CloseIdleCommands to read them
	byID map[uint64]*Session
	// sentinel closes the circular LRU list. sentinel.newer is the least recently used session, and
	// sentinel.older the most recently used.
	sentinel Session
}

// NewSessions returns a table with the sessions in byID.
func NewSessions(byID map[uint64]*Session) *Sessions {
	t := &Sessions{}
	t.Replace(byID)
	return t
}

// Replace replaces all sessions with the sessions in byID.
func (t *Sessions) Replace(byID map[uint64]*Session) {
	t.mu.Lock()
	t.byID = map[uint64]*Session{}
	t.weight = 0
	t.sentinel.older, t.sentinel.newer = &t.sentinel, &t.sentinel // an empty LRU list
	t.mu.Unlock()
	ids := make([]uint64, 0, len(byID))
	for id := range byID {
		ids = append(ids, id)
	}
	// Rebuild the LRU order. No two sessions share a LastIndex: an entry belongs to one session.
	slices.SortFunc(ids, func(a, b uint64) int { return cmp.Compare(byID[a].LastIndex, byID[b].LastIndex) })
	for _, id := range ids {
		t.Add(id, byID[id])
	}
}

// Len returns the number of sessions.
func (t *Sessions) Len() int { return len(t.byID) }

// Get returns a session, or nil if it does not exist.
func (t *Sessions) Get(id uint64) *Session { return t.byID[id] }

// Add adds a session as the most recently used session. It never trims outcomes: a session that was
// loaded from the store must stay identical to the session on nodes that did not restart.
func (t *Sessions) Add(id uint64, s *Session) {
	t.mu.Lock()
	s.id = id
	t.byID[id] = s
	t.linkNewest(s)
	t.mu.Unlock()
	t.updateWeight(s)
}

// Use marks a session as the most recently used, by the command at a log index.
func (t *Sessions) Use(s *Session, index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.LastIndex = index
	s.unlink()
	t.linkNewest(s)
}

// Remove deletes a session.
func (t *Sessions) Remove(id uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.byID[id]; s != nil {
		s.unlink()
		t.weight -= s.accounted // the session's share of the stored outcomes
		delete(t.byID, id)
	}
}

// Oldest returns the least recently used session. ok is false if the table is empty.
func (t *Sessions) Oldest() (id, lastIndex uint64, ok bool) {
	s := t.sentinel.newer // the list is circular, so the oldest session follows the sentinel
	return s.id, s.LastIndex, s != &t.sentinel
}

// CloseIdleCommands returns commands that close the sessions that have been idle since a log index,
// least recently used first. It returns at most limit commands, and leaves at least keep sessions
// open.
func (t *Sessions) CloseIdleCommands(index uint64, keep, limit int) (commands [][]byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	limit = min(limit, len(t.byID)-keep)
	for s := t.sentinel.newer; len(commands) < limit && s.LastIndex <= index; s = s.newer {
		commands = append(commands, EncodeEnd(s.id, s.Secret))
	}
	return commands
}

// Account updates the table's total weight, which measures the outcomes that the sessions store,
// after a command has changed a session. If the total is too high, it trims the session to its
// share.
func (t *Sessions) Account(s *Session) {
	t.updateWeight(s)
	if t.weight > MaxAllRemembered {
		s.trim(MaxAllRemembered / len(t.byID))
		t.updateWeight(s)
	}
}

// updateWeight brings the table's total up to date with the session's current weight.
func (t *Sessions) updateWeight(s *Session) {
	weight := s.weight()
	t.weight += weight - s.accounted
	s.accounted = weight
}

// linkNewest inserts a session at the most recently used end of the list.
func (t *Sessions) linkNewest(s *Session) {
	newest := t.sentinel.older
	newest.newer = s
	s.older = newest
	s.newer = &t.sentinel
	t.sentinel.older = s
}

// unlink removes the session from the LRU list.
func (s *Session) unlink() {
	s.older.newer = s.newer
	s.newer.older = s.older
}
