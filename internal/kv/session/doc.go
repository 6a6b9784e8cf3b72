// Package session provides client sessions: group commit, retries and deduplication, so that each
// write is applied at most once (Ongaro's thesis, section 6.3).
//
// Nodes and clients send their writes through a [Writer]. The Writer batches waiting writes into a
// group, gives each write a sequence number in the session, and resends the group until it has the
// results. [Config.Send] delivers the commands to the leader. Package statemachine is the other
// side: for each session, it stores which sequence numbers were applied, and their results.
//
// Invariants:
//   - A write is applied at most once, however often it is sent. A command that may be in the Raft
//     log is resent unchanged, with the same session and sequence numbers. A write gets a new
//     sequence number only if no earlier attempt can have reached the log.
//   - The error of a write has exactly one of three kinds. [errs.ErrNotApplied]: the write was not
//     applied, and can be retried. [errs.ErrRejected]: the write was not applied, and a retry would
//     fail in the same way. [errs.ErrUnknownOutcome]: the write may have been applied, and the
//     error carries a [Token] to look up the result later.
//   - A write with an unknown outcome takes effect before every write that begins later on the same
//     node or client, or never. Only a retry with its token can apply it later. See [Abandoned].
//   - The error of an earlier attempt and a context's cancellation cause appear only as causes. If
//     such a cause has a kind, that kind describes one attempt or another write, and is hidden.
//   - The state machine drops a result only when no caller can ask for it. A writer therefore has
//     at most [command.MaxAhead] writes between its oldest outstanding write and its newest write,
//     and its commands list the older results that a token may still ask for.
//   - Clones of a process, such as a VM that is resumed twice from one memory snapshot, share a
//     session. They still use different sequence numbers: two commands collide with a probability
//     of 2^-32.
//   - The session's secret appears only in commands. A token holds a proof that is valid for one
//     write.
package session
