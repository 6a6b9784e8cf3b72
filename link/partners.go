package link

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// Partner is the stored configuration of a link with another cluster. The leader runs the link, see
// [Serve]. Only one of the two clusters needs the other as a partner.
type Partner struct {
	Name    string
	Nodes   []string // addresses of some of its nodes, or sources of addresses, see package discover
	Prefix  []byte   // as in [Options]
	Resolve string   // a name in Resolvers; "" is "latest"
	Accept  bool     // as in [Options]
	Paused  bool

	// PauseReason is set if the cluster has paused the link by itself, because it was restored,
	// recovered, relocated, rolled back or copied. It may then run beside its original. The text says
	// what to do. It stays until the link is resumed; see [SetPartner].
	PauseReason string `json:",omitempty"`
	// PauseAcknowledged means that a person wants a link with a PauseReason to stay paused. That only
	// ends the alert.
	PauseAcknowledged bool `json:",omitempty"`

	// TLS names the client certificate for the partner. Each node needs these files, and all nodes
	// then share one role there. If it is nil, each node presents its own certificate.
	TLS *skiff.TLS `json:",omitempty"`
}

// Resolvers maps the names that a [Partner] can use to resolvers.
var Resolvers = map[string]Resolver{
	"": Latest, "latest": Latest, "greatest": Greatest, "both": KeepBoth, "counters": Counters, "sets": Sets,
}

// ErrNoPartner means that a cluster has no partner with the name.
var ErrNoPartner = errors.New("there is no such partner")

func partnerKey(name string) []byte { return []byte("partner/" + name) }
func statusKey(name string) []byte  { return []byte("status/" + name) }

// previousKey has the site id that a partner had before it was changed, until its link has run again.
func previousKey(name string) []byte { return []byte("previous/" + name) }

func (c *clusterHandle) loadPartner(ctx context.Context, name string) (p PartnerStatus, version uint64, err error) {
	if version, err = readJSON(ctx, c.meta, partnerKey(name), &p.Partner); err == nil {
		_, err = readJSON(ctx, c.meta, statusKey(name), &p)
	}
	p.version = version
	return p, version, err
}

// SetPartner adds a partner, or replaces the one with the same name. It refuses a prefix that would
// unlink keys with a TTL or a lease, because their copies would never expire; use [RemovePartner] first.
//
// A link with a [Partner.PauseReason] stays paused, and gains no Accept, unless p has that reason too.
// So a program can call SetPartner at each start, even in a copy of its cluster. To resume such a
// link, take the partner from [Partners], and clear Paused.
func SetPartner(ctx context.Context, db *skiff.DB, p Partner) error {
	if p.Name == "" || len(p.Nodes) == 0 {
		return wrap("set partner", errors.New("a partner needs a name and an address"))
	}
	if !utf8.ValidString(p.Name) { // JSON would store another name than the key has
		return wrap("set partner", fmt.Errorf("the name %q is not valid UTF-8", p.Name))
	}

	// A later bindToCluster would undo a resume. A pause must work on full disks, which refuse its write.
	if !p.Paused {
		if err := bindToCluster(ctx, db); err != nil {
			return wrap("set partner", err)
		}
	}

	cluster := newClusterHandle(db.WithConsistency(skiff.LinearizableReads)) // the reads decide the write
	err := scanJSON(ctx, cluster, string(partnerKey("")), func(_ []byte, other Partner) error {
		overlaps := bytes.HasPrefix(other.Prefix, p.Prefix) || bytes.HasPrefix(p.Prefix, other.Prefix)
		if other.Name != p.Name && overlaps && !bytes.Equal(other.Prefix, p.Prefix) {
			return fmt.Errorf("prefix %q overlaps with the prefix of partner %s, %q; use the same prefix or a disjoint one",
				p.Prefix, other.Name, other.Prefix)
		}
		return nil
	})
	if err != nil {
		return wrap("set partner", err)
	}

	for {
		if err := cluster.setPartner(ctx, p); !errors.Is(err, skiff.ErrConflict) {
			return wrap("set partner", err)
		}
	}
}

// setPartner stores a partner. If its prefix or all its addresses have changed, or its link stopped
// with ErrStranger, it deletes the status. That forgets the old site id, and admits a new cluster.
// It returns [skiff.ErrConflict] after a concurrent change, which may be an automatic pause.
func (c *clusterHandle) setPartner(ctx context.Context, p Partner) error {
	before, version, err := c.loadPartner(ctx, p.Name)
	if err == nil && version != 0 {
		err = c.checkNewPrefix(ctx, before.Prefix, p.Prefix)
	}
	if err != nil {
		return err
	}

	p.inheritPause(before.Partner)

	// Another program may have added to Resolvers. This one must still be able to pause its link.
	if _, known := Resolvers[p.Resolve]; !known && (p.Resolve != before.Resolve || !p.Paused) {
		return fmt.Errorf("unknown resolver %q", p.Resolve)
	}

	batch := new(leveldb.Batch)
	if err := putJSONInBatch(batch, partnerKey(p.Name), &p); err != nil {
		return err
	}
	if version != 0 && !bytes.Equal(before.Prefix, p.Prefix) {
		// That ends the link of the old prefix. 0.19.0 may have ended one of the new prefix, without a mark.
		for _, prefix := range [][]byte{before.Prefix, p.Prefix} {
			if err := c.markRemovedInBatch(ctx, batch, before.Status.B.Site, prefix); err != nil {
				return err
			}
		}
	}

	moved := !bytes.Equal(before.Prefix, p.Prefix) ||
		!slices.ContainsFunc(p.Nodes, func(a string) bool { return slices.Contains(before.Nodes, a) })
	samePause := before.Paused == p.Paused && before.PauseReason == p.PauseReason &&
		before.PauseAcknowledged == p.PauseAcknowledged
	if moved || before.metStranger() && samePause { // a pause or resume alone admits no stranger
		batch.Delete(statusKey(p.Name))
		if peerID := before.Status.B.Site; peerID != "" {
			batch.Put(previousKey(p.Name), []byte(peerID))
		}
	}

	_, err = c.meta.WriteIf(ctx, batch, skiff.IfVersion(partnerKey(p.Name), version))
	return err
}

func (c *clusterHandle) checkNewPrefix(ctx context.Context, old, next []byte) error {
	if bytes.HasPrefix(old, next) { // all keys stay linked
		return nil
	}
	if found, err := c.hasExpiringKeys(ctx, old); !found {
		return err
	}
	return fmt.Errorf("keys under the old prefix %q have a TTL or a lease, and their copies would never expire; "+
		"remove the partner first", old)
}

// expirePrevious lets the copies of a partner's previous cluster expire, if peerID is another one.
func (c *clusterHandle) expirePrevious(ctx context.Context, p Partner, peerID string) error {
	previous, _, err := readValue(ctx, c.meta, previousKey(p.Name))
	if err != nil || previous == nil {
		return err
	}

	if string(previous) != peerID {
		if _, err := c.expireCopies(ctx, string(previous), p.Prefix); err != nil {
			return err
		}
	}
	return c.meta.WithContext(ctx).Delete(previousKey(p.Name), nil)
}

// RemovePartner removes a partner. Both clusters keep their data. A later link between them is checked
// like a new one; see [PlanError].
//
// RemovePartner first pauses the link, and calls [ExpireCopies] for db. After an error, call it again.
func RemovePartner(ctx context.Context, db *skiff.DB, name string) error {
	cluster := newClusterHandle(db.WithConsistency(skiff.LinearizableReads)) // the reads decide the write
	return wrap("remove partner", cluster.removePartner(ctx, name))
}

func (c *clusterHandle) removePartner(ctx context.Context, name string) error {
	p, version, err := c.loadPartner(ctx, name)
	if err != nil || version == 0 {
		return cmp.Or(err, ErrNoPartner)
	}

	peerID := p.Status.B.Site // B is the partner's cluster
	p.Paused = true
	_, err = c.putJSON(ctx, partnerKey(name), &p.Partner, skiff.IfPresent(partnerKey(name)))
	if err == nil {
		err = c.expirePrevious(ctx, p.Partner, peerID)
	}
	if err == nil {
		_, err = c.expireCopies(ctx, peerID, p.Prefix)
	}
	if err == nil {
		err = c.deletePartner(ctx, p.Partner, peerID)
	}

	if errors.Is(err, skiff.ErrConflict) {
		return ErrNoPartner
	}
	return err
}

func (c *clusterHandle) deletePartner(ctx context.Context, p Partner, peerID string) error {
	batch, name := new(leveldb.Batch), p.Name
	batch.Delete(partnerKey(name))
	batch.Delete(statusKey(name))
	if peerID != "" {
		if err := c.deletePrefixInBatch(ctx, batch, string(refusalKey(peerID, p.Prefix, ""))); err != nil {
			return err
		}
	}

	if err := c.markRemovedInBatch(ctx, batch, peerID, p.Prefix); err != nil {
		return err
	}

	_, err := c.meta.WriteIf(ctx, batch, skiff.IfPresent(partnerKey(name)))
	return err
}

// markRemovedInBatch has the next link with a peer under a prefix checked like a first one.
//
// Without a peerID, any peer may be the partner. A link that continues clears its mark. If the batch
// undoes a link's latest progress, the link only repeats that work.
func (c *clusterHandle) markRemovedInBatch(ctx context.Context, b *leveldb.Batch, peerID string, prefix []byte) error {
	return c.scanProgress(ctx, prefix, func(id string, stored progress) error {
		if peerID != "" && id != peerID {
			return nil
		}
		stored.Removed = true
		return putJSONInBatch(b, peerKey(progressPrefix, id, prefix), &stored)
	})
}

// PartnerStatus is a partner with the latest status of its link.
type PartnerStatus struct {
	Partner `json:"-"` // stored separately

	Status Status    // the latest one, also of a stopped link; A is the local cluster
	At     time.Time // time of the status; a running link stores one every ten seconds
	Error  string    // why the link waits or has stopped; it restarts automatically
	// Compare is set with an Error if the partner's cursor has expired: all keys will be compared.
	Compare bool
	// Stranger is set if the Error is [ErrStranger].
	Stranger bool `json:",omitempty"`
	// Changed is set if [SetPartner] has discarded the status of a link that had run, and the link has
	// not reached its partner since.
	Changed bool `json:"-"`

	version uint64 // of the stored Partner; set by loadPartner
}

// metStranger reports whether the link has stopped with ErrStranger. A status that 0.19.0 or earlier
// has stored has only the text.
func (p *PartnerStatus) metStranger() bool {
	return p.Stranger || strings.Contains(p.Error, "another cluster answers there")
}

const statusTimeout = 30 * time.Second // a running link stores its status every ten seconds

// Running reports whether the link with the partner is running.
func (p *PartnerStatus) Running() bool {
	return !p.Paused && p.Error == "" && time.Since(p.At) < statusTimeout
}

// Delay returns the replication lag of one direction, or 0 if it is unknown.
func (p *PartnerStatus) Delay(of Progress) time.Duration {
	switch {
	case of.Current.IsZero():
		return 0
	case p.Running():
		return max(p.At.Sub(of.Current), 0)
	}
	return max(time.Since(of.Current), 0)
}

// Partners returns all partners, sorted by name.
func Partners(ctx context.Context, db *skiff.DB) ([]PartnerStatus, error) {
	cluster := newClusterHandle(db) // creates no id: the cluster may have no links
	var all []PartnerStatus
	err := scanJSON(ctx, cluster, string(partnerKey("")), func(_ []byte, partner Partner) error {
		p := PartnerStatus{Partner: partner}
		_, err := readJSON(ctx, cluster.meta, statusKey(p.Name), &p)
		if err == nil && p.Status.B.Site == "" {
			var previous []byte
			previous, _, err = readValue(ctx, cluster.meta, previousKey(p.Name))
			p.Changed = previous != nil
		}

		all = append(all, p)
		return err
	})

	if err == nil && len(all) > 0 {
		var stats skiff.Stats
		stats, err = db.NodeStats(ctx)
		for i := range all {
			all[i].Status.A.Latest = max(all[i].Status.A.Latest, stats.CommitIndex)
		}
		if err == nil {
			err = cluster.showPendingPause(ctx, all, stats.ClusterID)
		}
	}
	return all, wrap("list partners", err)
}

// Linked returns the prefixes for which either cluster has the other as a [Partner], paused or not.
func Linked(ctx context.Context, a, b *skiff.DB) (prefixes [][]byte, err error) {
	for _, dbs := range [][2]*skiff.DB{{a, b}, {b, a}} { // is dbs[1] a partner of dbs[0]?
		remoteIdentity, _, err := dbs[1].Extension(extension).GetVersioned(ctx, []byte(identityKey))
		if errors.Is(err, leveldb.ErrNotFound) {
			return nil, nil // without a site id, the cluster is not linked
		}
		if err != nil {
			return nil, wrap("find links", err)
		}

		partners, err := Partners(ctx, dbs[0])
		if err != nil {
			return nil, err
		}
		for _, p := range partners {
			if peerID := p.Status.B.Site; peerID != "" && bytes.Equal(remoteIdentity, identityValue(peerID)) {
				prefixes = append(prefixes, p.Prefix)
			}
		}
	}
	return prefixes, nil
}

// withPartner calls do with a stored partner, and with a handle that writes only while that is
// unchanged. After a change, it calls do again. So a link uses no outdated Accept, and it copies no
// write that follows the partner's removal: each copy begins with a record in this cluster.
func (c *clusterHandle) withPartner(ctx context.Context, name string, do func(*skiff.DB, PartnerStatus) error) error {
	if err := bindToCluster(ctx, c.db); err != nil {
		return err
	}

	for last := uint64(0); ; {
		// The partner is read before its status. If SetPartner deletes that in between, to admit a new
		// cluster, the handle's condition fails.
		p, version, err := c.loadPartner(ctx, name)
		if err != nil || version == 0 {
			return cmp.Or(err, ErrNoPartner)
		}
		if version == last { // the condition that failed is the caller's own
			return skiff.ErrConditionEnded
		}
		last = version

		unchanged := c.meta.Also(nil, skiff.IfVersion(partnerKey(name), version))
		if err := do(c.db.While(unchanged), p); !errors.Is(err, skiff.ErrConditionEnded) {
			return err
		}
	}
}

// options returns the options of the link. db is the cluster that stores the partner.
func (p *PartnerStatus) options(db *skiff.DB) Options {
	cluster := newClusterHandle(db.WithConsistency(skiff.LinearizableReads))
	return Options{
		Prefix:         p.Prefix,
		Resolve:        Resolvers[p.Resolve],
		Accept:         p.Accept,
		partnerVersion: p.version,
		lastSiteIDs:    [2]string{"", p.Status.B.Site}, // to detect a replaced cluster
		onLinked: func(ctx context.Context, localID, peerID string) error {
			if err := cluster.rememberSites(ctx, p.Name, localID, peerID); err != nil {
				return err
			}
			return cluster.expirePrevious(ctx, p.Partner, peerID)
		},
	}
}

// SyncPartner is [Sync] with the partner that is stored in db under p.Name. The stored settings apply,
// and not those in p, which may be outdated. there is a handle on the partner's cluster. Like [Serve],
// SyncPartner returns [ErrStranger] if that cluster has been replaced. It syncs a paused link too,
// unless that has a [Partner.PauseReason]; the error is then [ErrPaused].
func SyncPartner(ctx context.Context, db, there *skiff.DB, p Partner) error {
	cluster := newClusterHandle(db.WithConsistency(skiff.LinearizableReads))
	return wrap("sync", cluster.withPartner(ctx, p.Name, func(db *skiff.DB, p PartnerStatus) error {
		if p.PauseReason != "" {
			return fmt.Errorf("%w: %s", ErrPaused, p.PauseReason)
		}
		return withLink(ctx, db, there, p.options(db), (*link).sync)
	}))
}

// rememberSites stores the site ids in a partner's status, so that a later run detects a replaced cluster.
func (c *clusterHandle) rememberSites(ctx context.Context, name, localID, peerID string) error {
	for {
		var stored PartnerStatus
		version, err := readJSON(ctx, c.meta, statusKey(name), &stored)
		if err != nil || stored.Status.A.Site == localID && stored.Status.B.Site == peerID {
			return err
		}

		stored.Status.A.Site, stored.Status.B.Site = localID, peerID
		_, err = c.putJSON(ctx, statusKey(name), &stored, skiff.IfVersion(statusKey(name), version))
		if !errors.Is(err, skiff.ErrConflict) {
			return err
		}
	}
}
