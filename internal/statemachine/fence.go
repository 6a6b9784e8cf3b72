package statemachine

import (
	"slices"

	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// anyFence is the limit with which [command.Session.Unfence] removes every fence.
const anyFence = ^uint64(0)

// fence stops the late copies of abandoned writes, see [command.Order]. It does not mark their
// sessions as used, because no two sessions may have the same LastIndex.
func (b *batch) fence(list []command.Abandoned) {
	// The list can name a session thousands of times, and each change visits all its outcomes.
	var sessions []uint64
	writes := map[uint64][]command.Span{}
	retries := map[uint64][]uint64{}
	for _, a := range list {
		s := b.m.sessions.Get(a.Session)
		switch {
		case s == nil: // the session is gone, and takes no writes
			continue
		case a.Proof.Equal(s.Secret):
		case isRetry(a, s.Secret):
			retries[a.Session] = append(retries[a.Session], a.Writes[0].First)
		default:
			continue
		}
		sessions = append(sessions, a.Session)
		writes[a.Session] = append(writes[a.Session], a.Writes...)
	}

	slices.Sort(sessions)
	for _, id := range slices.Compact(sessions) {
		s := b.m.sessions.Get(id)
		s.Unfence(anyFence, retries[id]...) // a retry may pass the present fence, so it needs a newer one
		s.Fence(writes[id])
		b.dirtySessions[id] = s
		b.m.sessions.Account(s)
	}
}

// isRetry reports whether a lists exactly one write, and carries that write's token.
func isRetry(a command.Abandoned, secret command.Proof) bool {
	singleWrite := len(a.Writes) == 1 && a.Writes[0].Count == 1
	return singleWrite && a.Proof.Equal(secret.ForWrite(a.Session, a.Writes[0].First))
}

// passableFence returns the newest fence that a retry with a token may pass.
func passableFence(retry *command.Command) uint64 {
	if retry.Order == nil { // stored logs have retries from before command.LevelOrder
		return anyFence
	}
	return retry.Order.Passes
}
