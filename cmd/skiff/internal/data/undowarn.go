package data

import (
	"context"
	"time"

	"github.com/skiffdb/skiff/internal/kv/backup"
)

// An undo cannot know when the mistake began, which keys belong together, or what a link's partner
// has. So it warns of these cases, and does not refuse them.

const olderBackupAdvice = "If the mistake began before that, the backup has wrong values: use an older one."

func (u *undo) noteBackupTime(m backup.Manifest) {
	if m.Made != 0 {
		u.notef("The backup was made at %s. %s\n", time.UnixMicro(m.Made).Format(time.RFC3339), olderBackupAdvice)
	}
}

// warnOfNewerKeys does not ask whether a newer key and a reverted one share a commit of the mistake,
// because the later transaction may also have read the reverted key.
func (u *undo) warnOfNewerKeys(p *undoPlan) {
	if p.has(undoNewer) && p.has(undoRestore, undoDelete, undoDone) {
		u.notef("warning: newer keys stay, which can split a transaction.\n" +
			"  For a consistent state, stop the writers, list the commits again, and extend --to to the last one.\n" +
			"  That reverts the later writes too. To keep them, repair the newer keys yourself.\n")
	}
}

// warnOfOmittedKeys covers the keys that the flags exclude.
func (u *undo) warnOfOmittedKeys(p *undoPlan) {
	if p.has(undoLeased) {
		u.notef("warning: leased keys stay, which can split a transaction. To restore them too, add --revive.\n")
	}
	if p.has(undoLinked) {
		u.notef("warning: linked keys stay, which can split a transaction. To delete them too, add --delete-linked.\n")
	}
	if len(u.Prefixes) > 0 {
		u.notef("Keys outside --prefix stay. If a transaction also wrote others, add their --prefix.\n")
	}
}

const linkAdvice = `  The undo then deletes keys there too, and overwrites writes that have not arrived here.
  If the link itself was the mistake, first run 'skiff link remove' in each cluster that lists it.
  Otherwise stop the partner's writers, and run 'skiff link sync' before and after the undo.
  Do not undo linked counters or sets: a merge can bring the mistake back. Correct them with a new write.
`

// warnOfLinks looks for the site ID that a link stores in both of its clusters. The list of partners
// would miss a link that the other cluster runs.
func (u *undo) warnOfLinks(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, u.timeout)
	defer cancel()
	linked, err := u.db.WithContext(ctx).Extension("link").Has([]byte("site"), nil)
	switch {
	case err != nil: // only an admin may read that key
		u.notef("warning: ask an admin whether this cluster has a link. A link carries the undo to its partner.\n%s", linkAdvice)
	case linked:
		u.notef("warning: this cluster has or had a link. A link carries the undo to its partner.\n%s", linkAdvice)
	}
}
