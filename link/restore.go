package link

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// A cluster that was restored from an older copy of its data gives versions to other writes than before, and lacks keys
// that others would take for deleted. It needs a new id. Links notice that by meetings, which both clusters number.
// The cluster with the smaller id stores that a meeting begins, then the other one stores its number, and then the
// first one that it is done. Whoever else counts at the same time, it always holds that
//
//	done at the first <= done at the second <= begun at the first
//
// unless one of them has an older copy.
type restoreCheck struct {
	Begun, Done uint64
}

// meetInterval is the interval of the meetings while there are changes, or a clock is wrong: after a clock that was
// ahead is mended, the cluster's time stands still until that is over, so that the difference shrinks all the time.
// A copy that is younger is not noticed.
const restoreCheckInterval = 10 * time.Second

// errRestored means that a cluster has a new id, and the link has to begin again.
var errRestored = errors.New("a cluster was restored from a copy")

// meet confirms that no cluster was restored since the last meeting, and counts one more.
func (l *link) checkRestore(ctx context.Context) error {
	first, second := &l.a, &l.b
	if first.id > second.id {
		first, second = second, first
	}
	var read [3]restoreCheck
	for i, s := range []*side{first, second, first} { // in this order, since the counters only grow
		if _, err := s.get(ctx, peerKey("met", s.peer.id, l.options.Prefix), &read[i]); err != nil {
			return err
		}
	}
	before, there, after := read[0], read[1], read[2]
	switch {
	case there.Done < before.Done:
		return renewAndRestart(ctx, second.site)
	case after.Begun < there.Done:
		return renewAndRestart(ctx, first.site)
	}
	n := after.Begun + 1
	return errors.Join(
		first.raiseCheck(ctx, l.options.Prefix, restoreCheck{Begun: n}),
		second.raiseCheck(ctx, l.options.Prefix, restoreCheck{Done: n}),
		first.raiseCheck(ctx, l.options.Prefix, restoreCheck{Done: n}),
	)
}

// raise raises the numbers of meetings to at least those of m. It also notes the cluster's latest version, and
// measures its clock, unless the answer takes long.
func (s *side) raiseCheck(ctx context.Context, prefix []byte, m restoreCheck) error {
	var begun time.Time
	version, err := modify(ctx, s.site, peerKey("met", s.peer.id, prefix), func(old restoreCheck) restoreCheck {
		begun = time.Now()
		return restoreCheck{max(old.Begun, m.Begun), max(old.Done, m.Done)}
	})
	if err != nil {
		return err
	}
	if s.checkedAt.Store(version); time.Since(begun) > time.Second {
		return nil
	}
	written, err := s.db.TimeOf(ctx, version)
	if err == nil {
		s.clockOffset.Store(int64(written.Sub(begun)))
	}
	return ignore(err, leveldb.ErrNotFound)
}

// clockPrecision is more than the error of a cluster's measured clock.
const clockTolerance = 3 * time.Second

// isWrong reports whether the cluster's clock is wrong, compared with that of this process.
func (s *site) clockIsSkewed() bool {
	return time.Duration(s.clockOffset.Load()).Abs() > clockTolerance
}

// corrected returns a time of the cluster in microseconds since 1970. If its clock is wrong, the time is that of this
// process.
func (s *site) timestamp(t time.Time) int64 {
	if s.clockIsSkewed() {
		t = t.Add(-time.Duration(s.clockOffset.Load()))
	}
	return t.UnixMicro()
}

// Renew gives a cluster a new identity among linked ones. Call it after the cluster was restored from an older copy of
// its data, or made from a copy of another one's, and before it takes writes. What it lacks is then not deleted
// elsewhere. Links notice most restored clusters by themselves, but only when they meet a partner again, and writes from
// before that can lose a conflict to older ones. For one that was restored from a backup, see [Detach].
func Renew(ctx context.Context, db *skiff.DB) error {
	s, err := openSite(ctx, db)
	if err == nil {
		err = renew(ctx, s)
	}
	return wrap("renew", err)
}

// renewed is renew for a link, which has to begin again.
func renewAndRestart(ctx context.Context, s *site) error {
	return cmp.Or(ignore(renew(ctx, s), skiff.ErrConflict), errRestored) // conflict: another link was faster
}

func renew(ctx context.Context, s *site) error {
	old, next := s.id, newID()
	b := new(leveldb.Batch)
	b.Put([]byte(identityKey), identity(next))
	upTo := map[string]uint64{} // version until which the old id was in use for certain, by prefix
	err := s.scan(ctx, "progress/", func(key, value []byte) error {
		var p progress
		if err := json.Unmarshal(value, &p); err != nil {
			return err
		}
		_, prefix, _ := strings.Cut(string(key), "/")
		upTo[prefix] = max(upTo[prefix], p.Version)
		linked, err := json.Marshal(&progress{Linked: p.Linked}) // the partner may not know the new id yet
		b.Put(slices.Concat([]byte("progress/"), key), linked)
		return err
	})
	err = errors.Join(err, s.scan(ctx, "met/", func(key, _ []byte) error {
		b.Delete(slices.Concat([]byte("met/"), key))
		return nil
	}), s.scan(ctx, "knowledge/", func(prefix, value []byte) error {
		k := versionMatrix{}
		if err := json.Unmarshal(value, &k); err != nil {
			return err
		}
		k[next] = k[old].with(old, upTo[string(prefix)])
		delete(k, old)
		encoded, err := json.Marshal(k)
		b.Put(knowledgeKey(prefix), encoded)
		return err
	}))
	if err != nil {
		return err
	}
	_, err = s.meta.WriteIf(ctx, b, skiff.IfValue([]byte(identityKey), identity(old)))
	return err
}

// ofPast has the prefixes of what a cluster remembers of its links, besides partners, their status, and conflicts.
var metadataPrefixes = []string{"progress/", "met/", "knowledge/", recordPrefix, offerPrefix, tombstonePrefix, refusedPrefix}

// Detach pauses all partners of a cluster, and makes it one that was never linked. Call it after the cluster was restored from a
// backup, and before it takes writes. The links that partners have with it stop with [ErrStranger], so nothing is written to either
// side until somebody adds the partner again. Then the later of two changes counts, also if it is a deletion.
//
// It returns the names of the partners that were not paused before.
func Detach(ctx context.Context, db *skiff.DB) (paused []string, err error) {
	partners, err := Partners(ctx, db)
	if err != nil {
		return nil, err
	}
	for _, p := range partners {
		if p.Paused {
			continue
		}
		p.Paused = true
		if err := SetPartner(ctx, db, p.Partner); err != nil {
			return paused, err
		}
		paused = append(paused, p.Name)
	}
	own := db.Extension(extension)
	for _, prefix := range metadataPrefixes {
		if _, err := own.DeleteRange(ctx, util.BytesPrefix([]byte(prefix))); err != nil {
			return paused, wrap("detach", err)
		}
	}
	return paused, wrap("detach", own.WithContext(ctx).Delete([]byte(identityKey), nil))
}
