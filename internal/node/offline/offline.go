// Package offline checks, recovers, relocates and upgrades the data directories of stopped nodes,
// and restores them from backups.
//
// Invariants:
//   - Recover and Relocate change nothing before the whole directory has been read and verified.
//   - The first change records the plan in skiff.json, which keeps nodes from starting there until
//     everything is done and durable. Each step is idempotent, so an interrupted operation is
//     completed by running it again.
//
// The plans are computed by functions without I/O, from a [survey] of the directory.
package offline

import (
	"context"
	"fmt"
	"strings"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// NotMemberError means that a node, or an address, is not a member of the cluster.
type NotMemberError struct{ Reason string }

func (e *NotMemberError) Error() string { return e.Reason }

func notMember(format string, args ...any) error {
	return &NotMemberError{fmt.Sprintf(format, args...)}
}

// refuseDamaged returns an error if a locked directory is corrupt. The error omits
// errs.RepairAdvice, because this directory may be the last copy of the data.
func refuseDamaged(ctx context.Context, dir string) error {
	c := &checker{ctx: ctx, dir: dir}
	if err := c.examine(); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	var found []string
	for _, p := range c.report.Problems {
		// Ignore damage that the log repairs, and an interrupted recovery or relocation.
		if !p.Repairable && !p.Recovering {
			found = append(found, p.File+": "+p.Text)
		}
	}
	if len(found) == 0 {
		return nil
	}

	damage, advice := strings.Join(found, "; "), "recover another member's directory, or a backup"
	if errs.MayBeTransient(damage) {
		advice = errs.RetryAdvice("try again") + advice
	}
	return fmt.Errorf("%w: %s; %s", errs.ErrCorrupt, damage, advice)
}
