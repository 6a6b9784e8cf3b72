package link

import (
	"context"
	"maps"
	"math"
	"time"

	"github.com/skiffdb/skiff"
)

// progress is the stored cursor of one direction. The peer has merged every change up to it.
type progress struct {
	position
	Linked bool // the first run of the link was accepted

	// While keys are refused, the position stays, and Ahead moves instead. The peer has merged all
	// changes up to Ahead except those in the refusal list of the cluster By. A link that does not
	// use that list starts at the position.
	Ahead *position `json:",omitempty"`
	By    string    `json:",omitempty"`
}

// position is a point in a cluster's history.
type position struct {
	Cursor  skiff.Cursor
	Version uint64
	Current time.Time // all writes before this time are at or before the position
}

func positionOf(c skiff.Commit) position { return position{c.Cursor, c.Version, c.Time} }

// versionMatrix is a cluster's knowledge: for each site, the writes that this site has merged. In
// cluster B, {B: {A: 70}, C: {A: 50}} means that B has merged all writes of A up to version 70, and
// C at least those up to 50. If B has neither value nor record for a key with the dot (A, 60), B
// has deleted that key. With the dot (A, 80), the key is new to B.
type versionMatrix map[string]versionVector

func (k versionMatrix) union(other versionMatrix) versionMatrix {
	all := versionMatrix{}
	maps.Copy(all, k)
	for site, w := range other {
		all[site] = all[site].union(w)
	}
	return all
}

// includes reports whether a site has made or merged all writes in w.
func (k versionMatrix) includes(site string, w versionVector) bool {
	return k[site].with(site, math.MaxUint64).includes(w)
}

func (k versionMatrix) allInclude(w versionVector) bool {
	for site := range k {
		if !k.includes(site, w) {
			return false
		}
	}
	return true
}

// peerKey returns KIND/PEER/PREFIX, a metadata key of the link with a peer. kind ends with a slash.
func peerKey(kind, peer string, prefix []byte) []byte {
	return []byte(kind + peer + "/" + string(prefix))
}

func knowledgeKey(prefix []byte) []byte { return []byte(knowledgePrefix + string(prefix)) }

func (s *side) loadKnowledge(ctx context.Context, prefix []byte) error {
	knowledge := versionMatrix{}
	version, err := s.getJSON(ctx, knowledgeKey(prefix), &knowledge)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.knowledge, s.knowledgeVersion = knowledge, version
	}
	return err
}

// hadID reports whether id is the cluster's current id or an earlier one: after [Renew], its
// knowledge lists the old id as merged. A reinstalled cluster has merged nothing.
func (s *side) hadID(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, mergedItsWrites := s.knowledge[s.id][id]
	return s.id == id || mergedItsWrites
}

func (s *side) reachedPosition() position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reached
}

const (
	saveInterval = time.Second // between writes of the progress, while there are changes
	idleInterval = time.Minute // the same, without changes
)

// advance notes that each change of s up to a position is merged, waiting or refused. It stores
// progress and knowledge when that is due, or the goal is reached. Nothing else stores either, and
// neither may pass a change that the peer has not merged: that would read as a deletion.
func (l *link) advance(ctx context.Context, s *side, reached position, changed bool, goal uint64) error {
	s.mu.Lock()
	s.reached, s.latest = reached, max(s.latest, reached.Version)
	s.mu.Unlock()
	merged, _, _ := s.mergedPosition()
	prefix, refused := l.options.Prefix, l.refused.count() > 0
	s.mu.Lock()
	if refused {
		s.progress.Ahead, s.progress.By = &merged, l.a.id
	} else {
		s.progress.position, s.progress.Ahead, s.progress.By = merged, nil, ""
	}
	s.unsaved = s.unsaved || changed
	sinceSave := time.Since(s.savedAt)
	due := merged.Version >= goal || sinceSave >= idleInterval || s.unsaved && sinceSave >= saveInterval
	if due {
		s.unsaved, s.savedAt = false, time.Now()
	}
	toStore, knowledge, knownAt := s.progress, s.knowledge, s.knowledgeVersion
	s.mu.Unlock()
	if !due {
		return nil
	}
	s.lookahead.dropUpTo(reached.Version)
	if _, err := s.putJSON(ctx, peerKey(progressPrefix, s.peer.id, prefix), &toStore); err != nil {
		return err
	}
	// The peer inherits the knowledge of s once it has merged s up to knownAt. Until then, do not
	// reload the knowledge: a lagging direction would never catch up with the latest knownAt.
	if refused || merged.Version < knownAt {
		return nil
	}
	inherited := knowledge.union(versionMatrix{s.peer.id: knowledge[s.id].with(s.id, merged.Version)})
	if _, err := modifyJSON(ctx, s.peer.site, knowledgeKey(prefix), inherited.union); err != nil {
		return err
	}
	return s.loadKnowledge(ctx, prefix)
}
