package statemachine

import (
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// The state contains a session for each writer, with the outcomes of its writes, for deduplication.
// Eviction depends only on the log, so that all replicas evict the same sessions.
const (
	// MaxSessions limits the number of sessions. At the limit, a new session evicts the least
	// recently used session, provided that it has been idle for more than minSessionIdle entries.
	MaxSessions = 1 << 16
	// minSessionIdle is the number of log entries for which an idle session is safe from eviction.
	// Even with MaxSessions active writers, each writer gets to send several commands within that
	// many entries.
	minSessionIdle = 4 * MaxSessions
	// SessionLife is after how many log entries without a command a session expires.
	SessionLife = 1 << 20
)

// HasSession reports whether a session exists, or may still be created because the entry that would
// open it has not been applied yet. It also returns true if the store cannot be read.
func (m *Machine) HasSession(id uint64) bool {
	applied := m.Applied()
	if id > applied { // a session's id is the log index of the entry that opens it
		return true
	}

	data, err := m.Store().Session(id)
	if err != nil || data == nil {
		return err != nil // true if unreadable, false if absent
	}

	s, err := command.DecodeSession(data)
	if err != nil {
		return true
	}
	idleEntries := applied - min(applied, s.LastIndex)
	return idleEntries <= SessionLife
}

// CloseIdleCommands returns commands that close the sessions that have been idle since a log index,
// least recently used first. It returns at most limit commands, and leaves at least keep sessions
// open. The cost does not depend on the total number of sessions.
func (m *Machine) CloseIdleCommands(index uint64, keep, limit int) (commands [][]byte) {
	return m.sessions.CloseIdleCommands(index, keep, limit)
}

// register opens a session whose id is the entry's index. It first deletes expired sessions; idle
// time is counted in log entries. It fails if MaxSessions exist and none of them can be evicted.
func (b *batch) register(c *command.Command, index uint64) command.Result {
	sessions := b.m.sessions
	for {
		id, lastUsed, ok := sessions.Oldest()
		if !ok || index-lastUsed <= SessionLife {
			break
		}
		b.deleteSession(id)
	}

	if sessions.Len() >= MaxSessions {
		id, lastUsed, _ := sessions.Oldest()
		if index-lastUsed <= minSessionIdle {
			return command.Result{Index: index, Status: command.StatusTooManySessions}
		}
		b.deleteSession(id)
	}

	s := &command.Session{LastIndex: index, Secret: c.Proof}
	sessions.Add(index, s)
	b.dirtySessions[index] = s
	return command.Result{Index: index}
}

func (b *batch) deleteSession(id uint64) {
	b.m.sessions.Remove(id)
	delete(b.dirtySessions, id)
	b.changes.DeleteSession(id)
}

// session returns the session of the command at index, and marks it as used. owner reports whether
// the command carries the session's secret rather than a single-write token. session returns nil if
// the session does not exist, has expired, or the command's proof is invalid; the sender cannot
// tell these cases apart.
func (b *batch) session(c *command.Command, index uint64) (s *command.Session, owner bool) {
	s = b.m.sessions.Get(c.Session)
	if s == nil {
		return nil, false
	}

	owner = c.Proof.Equal(s.Secret)
	if !owner && !hasToken(c, s.Secret) {
		return nil, false
	}
	if index-s.LastIndex > SessionLife {
		b.deleteSession(c.Session)
		return nil, false
	}

	b.m.sessions.Use(s, index)
	b.dirtySessions[c.Session] = s
	return s, owner
}

// hasToken reports whether a command concerns exactly one write, and carries that write's
// single-write token, which is derived from the session's secret (see [command.Proof.ForWrite]). It
// has nothing to do with access tokens.
func hasToken(c *command.Command, secret command.Proof) bool {
	singleWrite := c.Kind == command.KindResolve || (c.Kind == command.KindWrite && len(c.Writes) == 1)
	return singleWrite && c.Proof.Equal(secret.ForWrite(c.Session, c.Seq))
}

// closeSession deletes the command's session.
func (b *batch) closeSession(c *command.Command, index uint64) command.Result {
	if s, _ := b.session(c, index); s == nil {
		return command.Result{Index: index, Status: command.StatusNoSession}
	}
	b.deleteSession(c.Session)
	return command.Result{Index: index}
}

// write applies a write command with deduplication: it applies only the writes whose sequence
// numbers the session has not seen, and returns the outcomes of all writes. It records which writes
// had no effect, so that watches omit them. It does not read a new outcome back from the session,
// because the session may drop it immediately.
func (b *batch) write(c *command.Command, index uint64) (command.Result, error) {
	r := command.Result{Index: index}
	s, owner := b.session(c, index)
	if s == nil {
		r.Status = command.StatusNoSession
		b.m.skipped.record(index, nil, &b.changes) // nil: all writes were skipped
		return r, nil
	}
	defer b.m.sessions.Account(s) // limits the memory of the stored outcomes

	var skipped []int // positions of the writes without effect

	// Drop the outcomes that the sender no longer needs. Only the session's owner may ask for that,
	// not the holder of a retry token for a single write.
	if owner {
		s.Advance(c.Low, c.Kept)
	} else {
		s.Unfence(passableFence(c), c.Seq)
	}

	for i := 0; i < len(c.Writes); {
		// Each iteration handles a run of o.Count writes that are all new, or share a known
		// outcome.
		seq := c.Seq + uint64(i)
		writes := c.Writes[i:]
		o, seen := s.Lookup(command.Span{First: seq, Count: uint64(len(writes))})
		if !seen {
			o.Index = index
			var err error
			if o.Rejected, err = b.applyWrites(writes[:o.Count], seq, index); err != nil {
				return r, err
			}
			s.Record(o)
			for _, rejected := range o.Rejected {
				skipped = append(skipped, int(rejected.Write-c.Seq))
			}
		} else { // duplicates, or writes that were canceled or fenced, or whose outcome was dropped
			for k := range o.Count {
				skipped = append(skipped, i+int(k))
			}
		}

		r.Outcomes = append(r.Outcomes, o)
		i += int(o.Count)
	}

	b.m.previous.endEntry(index, &b.changes)
	if len(skipped) > 0 {
		b.m.skipped.record(index, skipped, &b.changes)
	}
	return r, nil
}

// applyWrites applies writes with consecutive sequence numbers that start at seq, and returns the
// rejections.
func (b *batch) applyWrites(writes []command.Write, seq, index uint64) (rejected []command.Rejection, err error) {
	for i, w := range writes {
		rejection, err := b.applyWrite(w, seq+uint64(i), index)
		if err != nil {
			return nil, err
		}
		if rejection != nil {
			rejection.Write = seq + uint64(i)
			rejected = append(rejected, *rejection)
		}
	}
	return rejected, nil
}

// changePermissionsOnce is changePermissions with deduplication. The outcome has the status of the
// change.
func (b *batch) changePermissionsOnce(c *command.Command, index uint64) command.Result {
	s, _ := b.session(c, index) // no token is valid for this kind
	if s == nil {
		return command.Result{Index: index, Status: command.StatusNoSession}
	}
	defer b.m.sessions.Account(s)
	s.Advance(c.Low, c.Kept)

	change, seen := s.Lookup(command.Span{First: c.Seq, Count: 1})
	if !seen {
		change.Index = index
		change.Status = b.changePermissions(c.Access, index).Status
		s.Record(change)
	}
	return command.Result{Index: index, Outcomes: []command.Outcome{change}}
}

// resolve returns the outcome of a write. If the write has not arrived yet, resolve cancels it, so
// that it will never be applied.
func (b *batch) resolve(c *command.Command, index uint64) command.Result {
	r := command.Result{Index: index}
	s, _ := b.session(c, index)
	if s == nil {
		r.Status = command.StatusNoSession
		return r
	}

	s.Unfence(anyFence, c.Seq)
	o, seen := s.Lookup(command.Span{First: c.Seq, Count: 1})
	if !seen {
		o.Status = command.StatusCancelled
		s.Record(o)
		b.m.sessions.Account(s)
	}
	r.Outcomes = []command.Outcome{o}
	return r
}
