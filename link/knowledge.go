package link

import (
	"context"
	"maps"
	"math"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
)

// progress is the stored cursor of one direction. The peer has merged every change up to it.
type progress struct {
	position
	Linked bool // the first run of the link was accepted
	// Removed means that [RemovePartner] or a new prefix has ended the link. The next one is checked
	// like a first run.
	Removed bool `json:",omitempty"`

	// While keys are refused, the position stays, and Ahead moves instead. The peer has merged all
	// changes up to Ahead except those in the refusal list of the cluster By. A link that does not
	// use that list starts at the position.
	Ahead *position `json:",omitempty"`
	By    string    `json:",omitempty"`
}

type position struct { // a point in a cluster's change feed
	Cursor  skiff.Cursor
	Version uint64
	Current time.Time // all writes before this time are at or before the position
}

func positionOf(c skiff.Commit) position {
	current := c.Time
	if now := time.Now(); current.After(now) {
		current = now // the cluster's clock is ahead, which would hide a lag
	}
	return position{Cursor: c.Cursor, Version: c.Version, Current: current}
}

// after returns the position after the next commit. It keeps the later time, because a progress
// notification can be older than the changes before it.
func (p position) after(c skiff.Commit) position {
	if c.Time.Before(p.Current) {
		c.Time = p.Current
	}
	return positionOf(c)
}

// versionMatrix is a cluster's knowledge: for each site id, the writes which that cluster has
// merged. In cluster B, {B: {A: 70}, C: {A: 50}} means that B has merged all writes of A up to
// version 70, and C at least those up to 50. If B has neither value nor record for a key that A
// wrote at version 60, B has deleted that key. If A wrote it at version 80, the key is new to B.
type versionMatrix map[string]versionVector

func (m versionMatrix) union(other versionMatrix) versionMatrix {
	all := versionMatrix{}
	maps.Copy(all, m)
	for siteID, writes := range other {
		all[siteID] = all[siteID].union(writes)
	}
	return all
}

// includes reports whether a cluster has made or merged all the writes.
func (m versionMatrix) includes(siteID string, writes versionVector) bool {
	return m[siteID].with(siteID, math.MaxUint64).includes(writes) // it has all its own writes
}

func (m versionMatrix) allInclude(writes versionVector) bool {
	for siteID := range m {
		if !m.includes(siteID, writes) {
			return false
		}
	}
	return true
}

func peerKey(kindWithSlash, peerID string, linkPrefix []byte) []byte {
	return []byte(kindWithSlash + peerID + "/" + string(linkPrefix))
}

// scanProgress calls do for each cluster that was linked with c under a prefix.
func (c *clusterHandle) scanProgress(ctx context.Context, prefix []byte, do func(peer string, p progress) error) error {
	return scanJSON(ctx, c, progressPrefix, func(key []byte, p progress) error {
		if peerID, linkPrefix, _ := strings.Cut(string(key), "/"); linkPrefix == string(prefix) {
			return do(peerID, p)
		}
		return nil
	})
}

func knowledgeKey(prefix []byte) []byte { return []byte(knowledgePrefix + string(prefix)) }

func (c *linkedCluster) loadKnowledge(ctx context.Context, prefix []byte) error {
	knowledge := versionMatrix{}
	version, err := readJSON(ctx, c.meta, knowledgeKey(prefix), &knowledge)

	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.knowledge, c.knowledgeVersion = knowledge, version
	}
	return err
}

// hasOrHadSiteID reports whether id is the cluster's current or former id. After [Renew], the
// cluster counts as having merged the old id's writes. A reinstalled cluster has merged nothing.
func (c *linkedCluster) hasOrHadSiteID(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, mergedItsWrites := c.knowledge[c.id][id]
	return c.id == id || mergedItsWrites
}

func (c *linkedCluster) processedPosition() position {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.processed
}

const (
	saveInterval = time.Second // between writes of the progress, while there are changes
	idleInterval = time.Minute // the same, without changes
)

// advance notes that source's changes up to processed are merged, waiting or refused. Periodically,
// and at goalVersion, it stores the cursor and the peer's knowledge (the writes it has merged). If
// either passed an unmerged change, the peer would seem to have deleted that key.
func (l *link) advance(
	ctx context.Context, source *linkedCluster, processed position, changed bool, goalVersion uint64,
) error {
	source.mu.Lock()
	source.processed = processed
	source.latestVersion = max(source.latestVersion, processed.Version)
	source.mu.Unlock()

	merged, _, _ := source.mergedPosition()
	hasRefusals := l.refusals.count() > 0

	source.mu.Lock()
	if hasRefusals { // the cursor stays before the refused keys; only Ahead moves
		source.progress.Ahead, source.progress.By = &merged, l.local.id
	} else {
		source.progress = progress{position: merged, Linked: source.progress.Linked}
	}

	source.unsaved = source.unsaved || changed
	sinceSave := time.Since(source.savedAt)
	saveIsDue := merged.Version >= goalVersion || sinceSave >= idleInterval ||
		source.unsaved && sinceSave >= saveInterval
	if saveIsDue {
		source.unsaved, source.savedAt = false, time.Now()
	}

	toStore := source.progress
	knowledge, knowledgeVersion := source.knowledge, source.knowledgeVersion
	source.mu.Unlock()
	if !saveIsDue {
		return nil
	}

	source.lookahead.dropUpTo(processed.Version)
	key := peerKey(progressPrefix, source.peer.id, l.options.Prefix)
	if _, err := modifyJSON(ctx, source.clusterHandle, key, func(progress) progress { return toStore }); err != nil {
		return err
	}

	// The peer inherits the source's knowledge once it has merged up to knowledgeVersion. Until
	// then, do not reload the knowledge: a lagging peer would never reach the newest version.
	if hasRefusals || merged.Version < knowledgeVersion {
		return nil
	}
	inherited := knowledge.union(versionMatrix{source.peer.id: knowledge[source.id].with(source.id, merged.Version)})
	if _, err := modifyJSON(
		ctx, source.peer.clusterHandle, knowledgeKey(l.options.Prefix), inherited.union,
	); err != nil {
		return err
	}
	return source.loadKnowledge(ctx, l.options.Prefix)
}
