package statemachine

import "github.com/skiffdb/skiff/internal/statemachine/command"

// anyFence is the limit with which [command.Session.Unfence] removes every fence.
const anyFence = ^uint64(0)

// fence stops the late copies of abandoned writes, see [command.Order]. It does not mark their
// sessions as used, because no two sessions may have the same LastIndex.
func (b *batch) fence(list []command.Abandoned) {
	for _, a := range list {
		s := b.m.sessions.Get(a.Session)
		switch {
		case s == nil: // the session is gone, and takes no writes
			continue
		case a.Proof.Equal(s.Secret):
		case isRetry(a, s.Secret): // it may pass the present fence, so it needs a newer one
			s.Unfence(a.Writes[0].First, anyFence)
		default:
			continue
		}

		for _, span := range a.Writes {
			s.Fence(span)
		}
		b.dirtySessions[a.Session] = s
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
	if retry.Order == nil { // a client of 0.19.0 knows no fences
		return anyFence
	}
	return retry.Order.Passes
}
