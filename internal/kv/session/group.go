package session

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// group is a batch of writes that are sent as one command, and become one Raft log entry.
type group struct {
	ctx    context.Context // canceled when all callers have stopped waiting
	cancel context.CancelCauseFunc
	ticket limiter.Ticket // from Writer.waiting

	writes          []*pendingWrite
	size            int  // number of writes when the group was formed
	access          bool // the only write changes permissions
	abandonedWrites int  // writes whose callers stopped waiting after the command was sent
	// mayBeInLog is true during an attempt, and after an attempt that may have reached the Raft
	// log. While it is true, the command and its sequence numbers must not change.
	mayBeInLog  bool
	cmd         []byte        // the encoded command; nil unless mayBeInLog is true
	session     uint64        // ID of the session in cmd
	secret      command.Proof // the session's secret
	span        command.Span  // sequence numbers of the writes
	tokenIssued bool          // a caller got ErrUnknownOutcome, with a retry token for a write in span
	keptResults int           // results retained for Write.Keep and not yet released by Kept.Forget
	answered    bool          // the state machine has returned the results
	released    bool          // Writer.releaseGroup has retired the sequence numbers
	fences      fences        // the abandoned writes that cmd lists
	lastErr     error         // most informative error of the attempts so far

	leaderChanged <-chan struct{} // as of the latest attempt; only the group's goroutine uses it
}

// send sends a group (a batch of writes in one Raft command), and retries until the group has a
// result, no caller is waiting, the retries are used up, or an error makes retrying pointless.
func (w *Writer) send(g *group) {
	for retries := 0; ; retries++ {
		g.leaderChanged = w.config.LeaderChanged()
		err := w.attempt(g)
		if err == nil {
			return
		}
		g.noteFailure(err)

		w.mu.Lock()
		g.lastErr = BetterError(g.lastErr, err)
		lastErr := g.lastErr
		w.mu.Unlock()

		if NoSession(err) || IsPermanent(err) {
			w.failGroup(g, err)
			return
		}
		if stopReason := w.config.Retry.Pause(g.ctx, retries, g.leaderChanged); stopReason != nil {
			w.failGroup(g, GaveUp(stopReason, lastErr))
			return
		}
	}
}

// NoSession reports whether the cluster has refused a session, or a command in it, for a reason that
// outlasts a few retries.
func NoSession(err error) bool {
	return errors.Is(err, errs.ErrTooManyWriters) || errors.Is(err, errs.ErrNoSpace)
}

// attempt sends a group once. If it returns nil, the group is finished: each write has its result,
// or was queued again by splitGroup.
func (w *Writer) attempt(g *group) error {
	cmd, isResend, err := w.prepareCommand(g)
	if cmd == nil {
		return err // nil if all callers have withdrawn their writes
	}

	res, err := w.config.Send(g.ctx, cmd)
	// A refusal proves only that this attempt had no effect. After a resend, an earlier attempt may
	// still be in the Raft log, so the group must keep its sequence numbers.
	switch {
	case err == nil:
		w.config.Abandoned.remove(g.fences.end)
	case (isRejection(err) || errors.Is(err, errs.ErrNoSpace)) && !isResend:
		g.noteFailure(err)
		w.withdrawNumbers(g)
		w.splitGroup(g, err)
		return nil
	case (errors.Is(err, errs.ErrNotApplied) || IsPermanent(err)) && !isResend:
		w.withdrawNumbers(g)
		return err
	default:
		return err
	}

	if !isForgotten(res) { // the state machine still has the session
		return w.deliverResults(g, res)
	}

	w.dropSession(g.session)
	if !isResend { // nothing was applied, so send can retry the group in a new session
		w.withdrawNumbers(g)
		return errs.ErrSessionExpired
	}
	// The session is gone. An earlier attempt may have been applied, but its result is lost.
	w.failGroup(g, errs.ErrSessionExpired)
	return nil
}

// isRejection reports whether a node has refused a command for its content, such as its size.
func isRejection(err error) bool { return errors.Is(err, errs.ErrRejected) && !IsPermanent(err) }

// prepareCommand returns the encoded command of a group, or nil if no writes are left. isResend
// reports whether an earlier attempt may have reached the Raft log. prepareCommand blocks while the
// window of sequence numbers is full, because an older group has no result yet.
func (w *Writer) prepareCommand(g *group) (cmd []byte, isResend bool, err error) {
	if !g.mayBeInLog { // only this goroutine changes the field
		// The group's writes have all begun, so they need not follow any write that is abandoned later.
		if g.fences, err = w.pendingFences(g.ctx); err != nil {
			return nil, false, err
		}
	}

	for {
		session, err := w.openSession(g.ctx)
		if err != nil {
			return nil, false, err
		}
		cmd, isResend, available, err := w.assignNumbers(g, session)
		if available == nil {
			return cmd, isResend, err
		}
		select {
		case <-available:
		case <-g.ctx.Done():
			return nil, false, errs.ContextError(g.ctx)
		}
	}
}

// assignNumbers assigns sequence numbers to a group and encodes its command. If the command may
// already be in the Raft log, it is returned unchanged, and isResend is true. If no numbers can be
// assigned now, available is a channel that is closed when it is worth trying again.
func (w *Writer) assignNumbers(
	g *group, session uint64,
) (cmd []byte, isResend bool, available <-chan struct{}, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if g.mayBeInLog {
		return g.cmd, true, nil, nil
	}

	g.dropLeftWrites()
	switch {
	case len(g.writes) == 0:
		return nil, false, nil, nil
	case session != w.sequencer.session: // another group has found that the session expired
		return nil, false, nil, errs.ErrSessionExpired
	}

	encoded := make([][]byte, len(g.writes))
	for i, p := range g.writes {
		encoded[i] = p.encoded
	}
	span, ok := w.sequencer.assign(len(g.writes), w.gap(encoded))
	if !ok {
		return nil, false, w.sequencer.available(), nil
	}

	g.session = session
	g.secret = w.sequencer.secret
	g.span = span
	// The command also tells the state machine which earlier results it must retain.
	lowWaterMark, keptSpans := w.sequencer.retention()
	if g.access {
		cmd = command.EncodeSessionAccess(session, g.secret, g.span.First, lowWaterMark, keptSpans, encoded[0])
	} else {
		cmd = command.EncodeWrites(session, g.secret, g.span.First, lowWaterMark, keptSpans, encoded)
	}
	g.cmd = g.fences.addTo(cmd)
	g.mayBeInLog = true
	return g.cmd, false, nil, nil
}

// withdrawNumbers undoes assignNumbers after the only attempt with these sequence numbers certainly
// had no effect. The numbers are never reused, because callers that stopped waiting may hold retry
// tokens for them.
func (w *Writer) withdrawNumbers(g *group) {
	w.mu.Lock()
	defer w.mu.Unlock()
	keep := g.tokenIssued   // a caller may still look up a result
	const delivered = false // no caller has a result
	w.sequencer.retire(g.session, g.span, keep, delivered)

	g.mayBeInLog = false
	g.tokenIssued = false
	g.cmd = nil
	if g.abandonedWrites > 0 { // drop the writes whose callers stopped waiting
		g.writes = slices.DeleteFunc(g.writes, func(p *pendingWrite) bool { return p.abandoned })
		g.abandonedWrites = 0
	}
}

// deliverResults gives each caller the result of its write. It returns an error if res does not
// cover exactly the group's sequence numbers.
func (w *Writer) deliverResults(g *group, res command.Result) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !covers(res.Outcomes, g.span) {
		return fmt.Errorf("%w: it does not cover the command's %d writes", errBadResult, len(g.writes))
	}

	if g.leaderChanged != w.leaderChanged { // each leader has its own channel
		w.leaderChanged = g.leaderChanged
		w.waiting.ReceiverChanged()
	}

	// Before the callers can write again, or they would count twice and look like a growing backlog.
	w.waiting.Done(g.ticket, true)
	g.answered = true

	outcomes := res.Outcomes // each covers one or more consecutive sequence numbers
	for i, p := range g.writes {
		seq := g.span.First + uint64(i)
		if outcomes[0].End() <= seq {
			outcomes = outcomes[1:]
		}
		if p.abandoned { // nobody waits for it, and it may be fenced
			continue
		}
		if p.callerLeft && outcomes[0].Status == command.StatusFenced {
			p.done <- result{err: errLeftNotApplied}
			continue
		}

		r, err := resultOf(outcomes[0], seq, p.encoded)
		if err == errs.ErrSessionExpired { // the state machine has dropped this result
			err = w.unknownOutcome(g, i, err)
		}
		if err == nil && p.Keep {
			r.Kept = w.retainResult(g, seq)
		}
		p.done <- result{receipt: r, err: err}
	}
	return nil
}

// retainResult makes the cluster retain the result of an applied write. It returns the write's
// retry token, and a function that releases the result. The caller holds mu.
func (w *Writer) retainResult(g *group, seq uint64) *Kept {
	g.keptResults++
	return &Kept{Token: w.retryToken(g, seq), Forget: func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		g.keptResults--
		resultsNeeded := g.keptResults > 0 || g.tokenIssued
		if g.released && !resultsNeeded { // if releaseGroup has not run yet, it will decide
			w.sequencer.forget(g.session, g.span)
		}
	}}
}

// failGroup gives up on a group and fails its writes. The error is ErrUnknownOutcome if the command may
// be in the Raft log. Otherwise it is ErrNotApplied, or cause itself for ErrDenied.
func (w *Writer) failGroup(g *group, cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, p := range g.writes {
		err := errs.WithCause(errs.ErrNotApplied, cause)
		switch {
		case p.abandoned:
			continue
		case g.mayBeInLog:
			err = w.unknownOutcome(g, i, cause)
		case errors.Is(cause, errs.ErrDenied):
			err = cause
		}
		p.done <- result{err: err}
	}
}

// unknownOutcome returns an ErrUnknownOutcome with the retry token for g.writes[index], and marks
// the group so that the cluster retains its results. Later commands fence the write. The caller holds
// mu.
func (w *Writer) unknownOutcome(g *group, index int, cause error) error {
	g.tokenIssued = true
	w.fence(g, index)
	return UnknownOutcome(w.retryToken(g, g.span.First+uint64(index)), cause)
}

// fence makes later commands fence g.writes[index]. The caller holds mu.
func (w *Writer) fence(g *group, index int) {
	w.config.Abandoned.add(abandonedWrite{session: g.session, seq: g.span.First + uint64(index), proof: g.secret})
}

// retryToken returns the retry token for the write of g with the sequence number seq.
func (w *Writer) retryToken(g *group, seq uint64) Token {
	id := writeID{
		cluster: w.config.ClusterID(),
		session: g.session,
		seq:     seq,
		proof:   g.secret.ForWrite(g.session, seq),
	}
	return id.token()
}

// splitGroup handles a group that was refused because a write is too large, or because the disks are
// full. It queues the writes again, each for a group of its own, so that only the offending writes
// fail. A group with a single write fails with cause.
func (w *Writer) splitGroup(g *group, cause error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(g.writes) == 1 {
		g.writes[0].done <- result{err: cause}
		return
	}
	for _, p := range slices.Backward(g.writes) {
		p.group = nil
		p.alone = true
		p.counted = IsCounted(g.ctx)
		w.waiting.Return(&p.request)
	}
}
