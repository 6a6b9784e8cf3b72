package data

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/link"
)

// undoAction says what happens to a key. undoHelp explains each.
type undoAction string

const (
	undoRestore undoAction = "restore"
	undoDelete  undoAction = "delete"
	undoDone    undoAction = "done"
	undoNewer   undoAction = "newer"
	undoLeased  undoAction = "leased"
	undoExpired undoAction = "expired"
	undoLinked  undoAction = "linked"
	undoOwned   undoAction = "owned"
)

// undoPlan lists the keys that the mistake has changed. Their earlier values are in the plan's file.
type undoPlan struct {
	Scope   undoScope
	Backup  backup.Manifest // a stored plan may lack it
	Mistake commitID        // its last commit; zero like Backup
	Version uint64          // the actions reflect all writes up to this version
	Keys    []*undoKey      // sorted

	// BlindHistory means that the history lacked the expiries. Only stored plans of 0.20.0 have it.
	BlindHistory bool
}

// commitID tells a commit from one that got the same version after a rollback.
type commitID struct {
	Version uint64
	Time    time.Time
}

// has reports whether any key has one of the actions.
func (p *undoPlan) has(actions ...undoAction) bool {
	return slices.ContainsFunc(p.Keys, func(k *undoKey) bool { return slices.Contains(actions, k.Action) })
}

type undoKey struct {
	Key     string
	Action  undoAction
	Version uint64 // as the mistake left the key; 0 if it is absent

	// The earlier value:
	Digest       valueDigest
	Offset, Size int64
	Expiry       skiff.Expiry // ExpiryKept if the mistake has kept it

	compared bool // a newer key was compared with Digest
}

func (k *undoKey) needsWrite() bool { return k.Action == undoRestore || k.Action == undoDelete }

// restoresDeadline reports whether the key is to be written with a deadline.
func (k *undoKey) restoresDeadline() bool {
	_, hasDeadline := k.Expiry.Deadline()
	return hasDeadline && k.Action == undoRestore
}

// valueDigest stands for a value in comparisons. It is zero for an absent key.
type valueDigest [sha256.Size]byte

func digestOf(value []byte, exists bool) valueDigest {
	if !exists {
		return valueDigest{}
	}
	return sha256.Sum256(value)
}

// startPlan makes a plan, has it confirmed, and saves it. now is the cluster's latest version.
func (u *undo) startPlan(ctx context.Context, now uint64) (*undoPlan, error) {
	if u.To > now {
		return nil, cli.Usagef("version %d does not exist yet; the latest is %d", u.To, now)
	}
	if u.dryRun {
		return u.writePlan(ctx, io.Discard, now)
	}

	file, err := cli.CreateOutput(u.planPath)
	if err != nil {
		return nil, fmt.Errorf("cannot save the plan: %w; name another file with --plan", err)
	}

	p, err := u.writePlan(ctx, file, now)
	if err != nil {
		file.Discard()
		return nil, err
	}
	return p, file.Commit()
}

// writePlan makes a plan from the backup, writes it to w, and has it confirmed.
func (u *undo) writePlan(ctx context.Context, w io.Writer, now uint64) (*undoPlan, error) {
	bar := cli.NewProgress(u.e.Stderr, -1)
	planner := &undoPlanner{undo: u, file: newPlanWriter(w), bar: bar, keys: map[string]*plannedKey{}}

	var p *undoPlan
	err := u.withBackup(ctx, func(base *backup.Reader) (err error) {
		p, err = planner.plan(ctx, base, now)
		return err
	})
	bar.Done()
	if err != nil {
		return nil, err
	}

	if err := planner.file.finish(p); err != nil {
		return nil, err
	}
	return p, u.review(ctx, p)
}

// undoPlanner finds the keys first, and their earlier values afterwards. So it keeps nothing of
// other keys.
type undoPlanner struct {
	*undo
	file    *planWriter
	bar     *cli.Progress
	keys    map[string]*plannedKey
	mistake commitID // see undoPlan.Mistake
}

type plannedKey struct {
	undoKey
	wrong         valueDigest  // as the mistake left the key
	inHistory     bool         // the key was written between the backup and the mistake
	wrongExpiry   skiff.Expiry // as the mistake left the key
	backupVersion uint64       // 0 unless the backup decides the earlier expiry
	newer         bool
}

func (p *undoPlanner) plan(ctx context.Context, base *backup.Reader, now uint64) (*undoPlan, error) {
	if base.Manifest.Index >= p.From {
		return nil, fmt.Errorf("%w: it has version %d, so it is not older than --from %d",
			errWrongBackup, base.Manifest.Index, p.From)
	}

	ownersCtx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	owned, err := ownedPrefixes(ownersCtx, p.db)

	if err == nil { // fails below the minimum feature level, where the history lacks the expiries
		_, err = p.db.Now(ownersCtx)
	}

	// The history comes before the backup, because the nodes may truncate it at any time.
	if err == nil {
		err = p.eachCommit(ctx, p.From-1, now, p.addChangedKeys)
	}
	if err == nil {
		err = p.eachCommit(ctx, base.Manifest.Index, p.From-1, p.addEarlierValues)
	}
	if err == nil {
		err = p.readBackup(ctx, base)
	}
	if err != nil {
		return nil, err
	}

	plan := &undoPlan{Scope: p.undoScope, Backup: base.Manifest, Mistake: p.mistake, Version: now}
	for _, key := range slices.Sorted(maps.Keys(p.keys)) {
		k := p.keys[key]
		k.Action = p.actionFor(k, owned)
		plan.Keys = append(plan.Keys, &k.undoKey)
	}
	return plan, p.spareLinked(ctx, plan.Keys)
}

// spareLinked keeps the keys that a link has brought from being deleted, because the link would delete
// the partner's originals too. Only an admin can see which those are, so others must opt in.
func (u *undo) spareLinked(ctx context.Context, keys []*undoKey) error {
	if u.DeleteLinked {
		return nil
	}

	deletions := slices.DeleteFunc(slices.Clone(keys), func(k *undoKey) bool { return k.Action != undoDelete })
	if len(deletions) == 0 {
		return nil
	}
	names := make([][]byte, len(deletions))
	for i, k := range deletions {
		names[i] = []byte(k.Key)
	}

	received, err := link.Received(ctx, u.db, names)
	if errors.Is(err, skiff.ErrDenied) {
		return fmt.Errorf("the undo would delete %d keys, such as %.100q, and only an admin can check whether a link "+
			"has brought them; a link would delete them in its partner too\n"+
			"nothing was written. Ask an admin to run the undo, or add --delete-linked to skip the check",
			len(names), names[0])
	}
	if err != nil {
		return err
	}

	for i, k := range deletions {
		if received[i] {
			k.Action = undoLinked
		}
	}
	return nil
}

// addChangedKeys handles a commit of the mistake, or a later one.
func (p *undoPlanner) addChangedKeys(commit skiff.Commit) error {
	for _, c := range commit.Changes {
		if commit.Version <= p.To {
			p.mistake = commitID{Version: commit.Version, Time: commit.Time}
			p.addMistake(c)
		} else if k := p.keys[string(c.Key)]; k != nil {
			k.newer = true
		}
	}
	return nil
}

// addMistake records a change of the mistake. Until an earlier write or the backup tells the key's
// earlier expiry, that is ExpiryKept.
func (p *undoPlanner) addMistake(c skiff.Change) {
	key := string(c.Key)
	k := &plannedKey{
		Key:         key,
		Expiry:      skiff.ExpiryKept,
		wrong:       digestOf(c.Value, !c.Deleted),
		wrongExpiry: c.Expiry,
	}
	if !c.Deleted {
		k.Version = c.Version
	}
	if earlier := p.keys[key]; earlier != nil && c.Expiry == skiff.ExpiryKept {
		k.wrongExpiry = earlier.wrongExpiry
	}
	p.keys[key] = k
}

// addEarlierValues handles a commit between the backup and the mistake.
func (p *undoPlanner) addEarlierValues(commit skiff.Commit) error {
	for _, c := range commit.Changes {
		if k := p.keys[string(c.Key)]; k != nil {
			k.inHistory = true
			if c.Expiry != skiff.ExpiryKept {
				k.Expiry = c.Expiry
			}
			p.file.setValue(&k.undoKey, c.Value, !c.Deleted)
		}
	}
	return nil
}

// readBackup adds the remaining values and expiries. It verifies the whole backup.
func (p *undoPlanner) readBackup(ctx context.Context, base *backup.Reader) error {
	for ctx.Err() == nil {
		if err := base.Next(p.addBackupRecord); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

func (p *undoPlanner) addBackupRecord(name, stored []byte) error {
	_, _ = p.bar.Write(stored)
	attached, isAttachment := keyspace.Attached(name)
	if isAttachment {
		name = attached
	}
	if !keyspace.Users.Has(name) {
		return nil
	}

	value, header, err := storage.DecodeValue(stored)
	if err != nil {
		return err
	}
	switch k := p.keys[string(keyspace.Users.Key(name))]; {
	case k == nil:
	case isAttachment: // it follows the user keys, and is obsolete if its key was overwritten
		unlabeled := header.Version == k.backupVersion && k.Expiry == skiff.ExpiryNone
		if unlabeled { // the key is from before command.LevelExpiry
			k.Expiry = skiff.Expiry(command.AttachedExpiry(value))
		}
	default:
		if k.Expiry == skiff.ExpiryKept {
			k.backupVersion, k.Expiry = header.Version, skiff.Expiry(header.Expiry)
		}
		if !k.inHistory {
			p.file.setValue(&k.undoKey, value, true)
		}
	}
	return nil
}

// settleExpiries completes the earlier and the wrong expiry of a key.
func (p *undoPlanner) settleExpiries(k *plannedKey) {
	switch {
	case k.wrongExpiry == skiff.ExpiryKept: // the key still has its own, even if that is a lease
		k.Expiry = skiff.ExpiryKept
	case k.Expiry == skiff.ExpiryKept, k.Digest == valueDigest{}: // the backup lacks it, or it was absent
		k.Expiry = skiff.ExpiryNone
	}
}

// actionFor decides what happens to a key. undo.markExpired checks the deadlines later.
func (p *undoPlanner) actionFor(k *plannedKey, owned [][]byte) undoAction {
	p.settleExpiries(k)
	leased := k.Expiry == skiff.ExpiryLeased || k.Expiry == skiff.ExpiryUnknown
	switch {
	case k.newer:
		return undoNewer
	case k.wrong == k.Digest && k.wrongExpiry == k.Expiry:
		return undoDone
	case slices.ContainsFunc(owned, func(prefix []byte) bool { return strings.HasPrefix(k.Key, string(prefix)) }):
		return undoOwned
	case k.Digest == valueDigest{}:
		return undoDelete
	case leased && !p.Revive:
		return undoLeased
	case leased:
		k.Expiry = skiff.ExpiryNone
	}
	return undoRestore
}
