package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// class is the type of an operation, which determines the errors that it may return.
type class string

const (
	reading     class = "read"
	writing     class = "write"
	transacting class = "transaction"
)

// outcomes maps the kinds of write errors to outcomes. Each write error has exactly one kind.
var outcomes = map[error]outcome{
	skiff.ErrNotApplied:     notApplied,
	skiff.ErrRejected:       notApplied,
	skiff.ErrUnknownOutcome: unknown,
}

// causes are all documented reasons why a valid operation fails, see the errors of package skiff.
// The most specific ones come first.
var causes = []error{
	skiff.ErrConflict, skiff.ErrSessionExpired, skiff.ErrViewLost,
	skiff.ErrNodeRemoved, skiff.ErrNodeReplaced, skiff.ErrFailed, skiff.ErrNotMember, skiff.ErrNotRunning,
	skiff.ErrCorrupt, skiff.ErrReadFailed, skiff.ErrNoSpace,
	skiff.ErrNoLeader, skiff.ErrUnreachable,
	context.DeadlineExceeded,
}

// classify returns an operation's outcome, the label under which Tally counts it, and whether its
// error is documented. A read error must match one of causes. A write error must match exactly one
// key of outcomes, and need not match a cause.
func classify(class class, err error) (o outcome, kind string, known bool) {
	if err == nil || class == reading && err == leveldb.ErrNotFound {
		return applied, "ok", true
	}
	cause := ""
	if at := slices.IndexFunc(causes, func(cause error) bool { return errors.Is(err, cause) }); at >= 0 {
		cause = causes[at].Error()
	}
	var kinds []string
	for kind, what := range outcomes {
		if errors.Is(err, kind) {
			kinds, o = append(kinds, kind.Error()), what
		}
	}
	switch {
	case class == reading && len(kinds) == 0 && cause != "", class == reading && isScanTimeout(err):
		return notApplied, cause, true
	case class == reading:
		return notApplied, "other", false
	case len(kinds) != 1:
		return unknown, "other", false
	case cause != "":
		return o, kinds[0] + ": " + cause, true
	}
	return o, kinds[0], true
}

// isScanTimeout reports whether a table's scan ran out of time between two rows. Unlike the errors of
// other reads, that one has the kind ErrNotApplied, since it may end a transaction.
func isScanTimeout(err error) bool {
	e, ok := errors.AsType[*skiff.Error](err)
	return ok && e.Op == "scan" && errors.Is(e.Kind, skiff.ErrNotApplied) && errors.Is(err, context.DeadlineExceeded)
}

// Tally counts operations by their results. It is safe for concurrent use.
type Tally struct {
	mu     sync.Mutex
	counts map[tallyKey]int
}

type tallyKey struct {
	class class
	kind  string
}

func (t *Tally) count(class class, kind string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts == nil {
		t.counts = map[tallyKey]int{}
	}
	t.counts[tallyKey{class, kind}]++
}

// String returns a table of the counts.
func (t *Tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var b strings.Builder
	for _, e := range slices.SortedFunc(maps.Keys(t.counts), compareTallyKeys) {
		fmt.Fprintf(&b, "%-12s %8d  %s\n", e.class, t.counts[e], e.kind)
	}
	return b.String()
}

func compareTallyKeys(a, b tallyKey) int {
	return cmp.Or(cmp.Compare(a.class, b.class), cmp.Compare(a.kind, b.kind))
}
