package link

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"reflect"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/jobs"
	"github.com/skiffdb/skiff/internal/addon/sources"
	"github.com/skiffdb/skiff/internal/base/logutil"
)

// Dial connects to the nodes of a partner.
type Dial func(ctx context.Context, nodes []string) (*skiff.DB, error)

// DialPartner connects to a partner, with its [Partner.TLS] if there is one.
type DialPartner func(ctx context.Context, p Partner) (*skiff.DB, error)

// Serve is [ServePartners] for partners that all accept the same certificate.
func Serve(ctx context.Context, node *skiff.Node, dial Dial, logger *slog.Logger) error {
	return ServePartners(ctx, node, func(ctx context.Context, p Partner) (*skiff.DB, error) {
		return dial(ctx, p.Nodes)
	}, logger)
}

// ServePartners runs the links with all partners while the node is the leader, until ctx is done.
// All nodes should call it. It applies changes to the partners within a second, and waits for
// unreachable ones. It logs when a link starts, why it stops, and when a cluster has a new site id
// (see [Renew]) or a [Partner.PauseReason]. A nil logger means [slog.Default], for warnings and errors
// only.
//
// Each admin of the cluster can store a partner, and so chooses the addresses that dial gets and the
// files that this process reads. Do not call ServePartners for a tenant's group: the node's own
// credentials open all other groups.
func ServePartners(ctx context.Context, node *skiff.Node, dial DialPartner, logger *slog.Logger) error {
	logger = logutil.OrDefault(logger)
	r := partnerRunner{clusterHandle: newClusterHandle(node.DB()), dial: dial, logger: logger}
	links := jobs.Runner[Partner]{
		Kind:   "link",
		Logger: logger,
		Leads:  func() bool { return node.State() == skiff.StateLeader },
		List:   r.listUnpaused,
		Run:    r.run,
		Failed: func(ctx context.Context, p Partner, err error) { r.saveStatus(ctx, p, nil, err) },
	}
	return links.Serve(ctx)
}

type partnerRunner struct {
	*clusterHandle
	dial   DialPartner
	logger *slog.Logger

	// Only listUnpaused uses these.
	isBound      bool              // see bindOnce
	loggedPauses map[string]string // the PauseReason of each partner, as of the last listing
}

func (r *partnerRunner) listUnpaused(ctx context.Context) (map[string]Partner, error) {
	all, err := Partners(ctx, r.db)
	if err != nil {
		return nil, err
	}
	r.bindOnce(ctx, len(all) > 0)

	active, pauses := map[string]Partner{}, map[string]string{}
	for _, p := range all {
		if !p.Paused {
			active[p.Name] = p.Partner
		}
		if p.PauseReason != "" && p.PauseReason != r.loggedPauses[p.Name] {
			r.logger.Warn("link paused", "name", p.Name, "reason", p.PauseReason)
		}
		pauses[p.Name] = p.PauseReason
	}
	r.loggedPauses = pauses
	return active, nil
}

// bindOnce stores a recovered cluster's new site id and its pause at once, because programs of 0.20.0
// do not. It writes nothing to a cluster without links. One success is enough, since a running node keeps
// its cluster ID. After a failure, a link that starts repeats the step, and reports the error.
func (r *partnerRunner) bindOnce(ctx context.Context, hasPartners bool) {
	if r.isBound {
		return
	}

	siteID, err := r.readSiteID(ctx)
	if err == nil && (hasPartners || siteID != "") {
		err = bindToCluster(ctx, r.db)
	}
	r.isBound = err == nil
}

// run connects to a partner, and runs its link until that fails, or the partner has moved.
func (r *partnerRunner) run(ctx context.Context, p Partner) error {
	dial := func(ctx context.Context, nodes []string) (*skiff.DB, error) { return r.connect(ctx, p, nodes) }
	onTimeout := func(err error) { r.saveStatus(ctx, p, nil, err) }
	remote, err := sources.Connect(ctx, p.Nodes, dial, onTimeout)
	if err != nil {
		return err
	}
	defer func() { _ = remote.Close() }() // the link has stopped

	return ignore(r.withPartner(ctx, p.Name, func(db *skiff.DB, stored PartnerStatus) error {
		if !reflect.DeepEqual(stored.Partner, p) {
			return nil // the job runner replaces this link
		}

		o := stored.options(db)
		o.OnProgress = r.statusRecorder(ctx, p, stored.Status)
		o.logger = r.logger.With("name", p.Name)
		return remote.UntilMoved(ctx, func(ctx context.Context) error { return Run(ctx, db, remote.DB, o) })
	}), ErrNoPartner)
}

// connect dials a partner at the addresses nodes, and checks that it has a quorum.
func (r *partnerRunner) connect(ctx context.Context, p Partner, nodes []string) (*skiff.DB, error) {
	// The program's dial function gets a deep copy, because the job runner restarts the link if p changes.
	p.Nodes, p.Prefix = nodes, bytes.Clone(p.Prefix)
	if p.TLS != nil {
		p.TLS = new(*p.TLS)
	}

	remote, err := r.dial(ctx, p)
	if err != nil {
		return nil, err
	}
	if _, err := openCluster(ctx, remote); err != nil { // Run would wait here without reporting why
		return nil, errors.Join(err, remote.Close())
	}
	return remote, nil
}

// statusRecorder returns a link's OnProgress. It stores the status every ten seconds, and at once
// when a cluster becomes unavailable or returns. last is the stored status of the previous run.
func (r *partnerRunner) statusRecorder(ctx context.Context, p Partner, last Status) func(Status) {
	var savedAt time.Time
	return func(s Status) {
		r.warnOfNewSiteID(p, "this cluster", last.A.Site, s.A.Site)
		r.warnOfNewSiteID(p, "the partner", last.B.Site, s.B.Site)

		if time.Since(savedAt) >= 10*time.Second || (s.Trouble == nil) != (last.Trouble == nil) {
			savedAt = time.Now()
			r.saveStatus(ctx, p, &s, s.Trouble)
		}
		last = s
	}
}

// warnOfNewSiteID logs that a cluster was rolled back or renewed. A link handles that by itself, and
// its status does not show it.
func (r *partnerRunner) warnOfNewSiteID(p Partner, cluster, oldID, newID string) {
	if oldID == "" || oldID == newID {
		return
	}
	r.logger.Warn("a linked cluster has a new site id: it was rolled back to an older copy of its data, or renewed; "+
		"the link compares all keys", "name", p.Name, "cluster", cluster, "old", oldID, "new", newID)
}

func (r *partnerRunner) partnerCursorIsCompacted(ctx context.Context, p Partner, peerID string) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	var stored progress
	_, err := readJSON(ctx, r.meta, peerKey(progressPrefix, peerID, p.Prefix), &stored)
	from := cmp.Or(stored.Ahead, &stored.position) // Ahead is set while keys are refused
	if err != nil || from.Cursor == "" {
		return false
	}

	for commit, err := range r.db.Watch(ctx, util.BytesPrefix(p.Prefix),
		skiff.After(from.Cursor), skiff.ProgressEvery(0)) {
		if err != nil || commit.Version > from.Version { // the first event only repeats the cursor
			return errors.Is(err, skiff.ErrCompacted)
		}
	}
	return false
}

// saveStatus stores a link's status and error, best effort. A nil status keeps the previous one.
func (r *partnerRunner) saveStatus(ctx context.Context, p Partner, status *Status, trouble error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	// SyncPartner stores the site ids in the status, from another process. A save must not undo that.
	_, statusVersion, err := readValue(ctx, r.meta, statusKey(p.Name))
	if err != nil {
		return
	}

	last, partnerVersion, err := r.loadPartner(ctx, p.Name)
	if err != nil || !reflect.DeepEqual(last.Partner, p) {
		return // the next save may succeed; a changed partner stops this link
	}

	if status != nil {
		last.Status = *status
	}
	last.At = time.Now()
	last.Error, last.Compare, last.Stranger = "", false, errors.Is(trouble, ErrStranger)
	if trouble != nil {
		last.Error = trouble.Error()
		last.Compare = r.partnerCursorIsCompacted(ctx, p, last.Status.B.Site)
	}

	_, _ = r.putJSON(ctx, statusKey(p.Name), &last,
		skiff.IfVersion(partnerKey(p.Name), partnerVersion), skiff.IfVersion(statusKey(p.Name), statusVersion))
}
