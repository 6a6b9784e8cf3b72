package link

import (
	"context"
	"errors"
	"math"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
)

// progress says up to where the other cluster has the changes of this one.
type progress struct {
	position
	Linked bool // the first run of the link was accepted

	// Ahead is up to where the other cluster has all but what is in the list of refusals of the cluster By. It is nil if
	// nothing is refused. Who does not know the list begins at the position.
	Ahead *position `json:",omitempty"`
	By    string    `json:",omitempty"`
}

// position is a place in a cluster's history.
type position struct {
	Cursor  skiff.Cursor
	Version uint64
	Current time.Time // everything before it was written earlier
}

// knowledge says which writes each cluster has received: all of each other one up to a version. The one for the
// cluster that has it is exact, the others lag. It is what tells a key that was deleted from one that is new
// when nobody remembers the deletion, and when a deletion can be forgotten.
type versionMatrix map[string]versionVector

func (k versionMatrix) merge(other versionMatrix) {
	for site, w := range other {
		k[site] = k[site].union(w)
	}
}

// all reports whether all clusters have received some writes.
func (k versionMatrix) allInclude(w versionVector) bool {
	for site, seen := range k {
		if !seen.with(site, math.MaxUint64).includes(w) {
			return false
		}
	}
	return true
}

// key returns the key for something that a cluster stores about the other one.
func (s *side) peerKey(kind string, prefix []byte) []byte {
	return []byte(strings.Join([]string{kind, s.peer.id, string(prefix)}, "/"))
}

func knowledgeKey(prefix []byte) []byte { return []byte("knowledge/" + string(prefix)) }

// loadKnowledge reads the cluster's knowledge, and the version at which it had that.
func (s *side) loadKnowledge(ctx context.Context, prefix []byte) error {
	k := versionMatrix{}
	version, err := s.get(ctx, knowledgeKey(prefix), &k)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.knowledge, s.knowledgeAt = k, version
	return nil
}

// was reports whether the cluster has an id, or has received the writes of the one that had it, as after it was renewed. A
// cluster that was installed anew has received nothing.
func (s *side) hadID(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, before := s.knowledge[s.id][id]
	return s.id == id || before
}

// at returns the position up to which the link has reconciled the cluster's changes.
func (s *side) at() position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reached
}

// seen returns the writes that the cluster has received or made. To tell whether it has deleted something, get them
// first and then read what it has: otherwise a new write can come in between.
func (s *side) seen() versionVector {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.knowledge[s.id].with(s.id, math.MaxUint64)
}

// Progress is written at these intervals, while there are changes and while there are none.
const (
	saveInterval = time.Second
	idleInterval = time.Minute
)

// advance notes that the other cluster has everything up to a commit, but for what is refused. changed reports whether
// that had to receive anything since the last call.
func (l *link) advance(ctx context.Context, s *side, c skiff.Commit, changed, now bool) error {
	prefix, refused := l.options.Prefix, l.refused.count() > 0
	s.mu.Lock()
	s.reached, s.latest = position{c.Cursor, c.Version, c.Time}, max(s.latest, c.Version)
	if refused {
		s.progress.Ahead, s.progress.By = new(s.reached), l.a.id
	} else {
		s.progress.position, s.progress.Ahead, s.progress.By = s.reached, nil, ""
	}
	s.unsaved = s.unsaved || changed
	since := time.Since(s.saved)
	due := now || since >= idleInterval || s.unsaved && since >= saveInterval
	if due {
		s.unsaved, s.saved = false, time.Now()
	}
	p, known, at := s.progress, s.knowledge, s.knowledgeAt
	s.mu.Unlock()
	if !due {
		return nil
	}
	if _, err := s.put(ctx, s.peerKey("progress", prefix), &p); err != nil {
		return err
	}
	if !refused && c.Version >= at { // the other cluster has all that this one had when it had this knowledge
		next := versionMatrix{}
		next.merge(known)
		next[s.peer.id] = next[s.peer.id].union(known[s.id]).with(s.id, c.Version)
		if err := s.peer.addKnowledge(ctx, prefix, next); err != nil {
			return err
		}
	}
	return s.loadKnowledge(ctx, prefix)
}

// learn adds to what a cluster knows.
func (s *side) addKnowledge(ctx context.Context, prefix []byte, more versionMatrix) error {
	for {
		k := versionMatrix{}
		version, err := s.get(ctx, knowledgeKey(prefix), &k)
		if err != nil {
			return err
		}
		k.merge(more)
		if _, err = s.put(ctx, knowledgeKey(prefix), k, skiff.IfVersion(knowledgeKey(prefix), version)); !errors.Is(err, skiff.ErrConflict) {
			return err
		}
	}
}
