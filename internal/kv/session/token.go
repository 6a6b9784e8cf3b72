package session

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Token is a retry token: it identifies a write, so that the write's result can be looked up, or
// the write retried, later. Its format is cluster-session-sequence-proof.
type Token string

// writeID is the content of a retry token. proof authorizes its holder to look up or retry this one
// write, without knowing the session's secret.
type writeID struct {
	cluster      wire.ClusterID
	session, seq uint64
	proof        command.Proof
}

func (id writeID) token() Token {
	return Token(fmt.Sprintf("%s-%d-%d-%x", id.cluster, id.session, id.seq, id.proof))
}

// parse decodes a token of the form cluster-session-sequence-proof. It returns ErrMalformedToken
// unless the token is exactly what writeID.token produces.
func (t Token) parse() (id writeID, err error) {
	parts := strings.Split(string(t), "-")
	if len(parts) != 4 {
		return writeID{}, ErrMalformedToken
	}
	cluster, clusterErr := wire.ParseClusterID(parts[0])
	session, sessionErr := strconv.ParseUint(parts[1], 10, 64)
	seq, seqErr := strconv.ParseUint(parts[2], 10, 64)
	proof, proofErr := hex.DecodeString(parts[3])
	if errors.Join(clusterErr, sessionErr, seqErr, proofErr) != nil {
		return writeID{}, ErrMalformedToken
	}
	id = writeID{cluster: cluster, session: session, seq: seq}
	copy(id.proof[:], proof)
	spanOverflows := seq == math.MaxUint64 // the write's range of numbers ends at seq+1
	if spanOverflows || id.token() != t {
		return writeID{}, ErrMalformedToken
	}
	return id, nil
}

// Errors of a token that identifies no write of this cluster.
var (
	ErrMalformedToken = errs.NewControl("malformed token")
	ErrForeignToken   = errs.NewControl("the token is of another cluster")
)

var (
	errUsedUp      = errors.New("the token is used up: the write was cancelled when its result was requested")
	errNoClusterID = errors.New("the id of this cluster is not known yet")
)

// Resolve returns the result of the write that token identifies. If the write has not reached the
// Raft log yet, Resolve cancels it, so that it is never applied.
func (w *Writer) Resolve(ctx context.Context, token Token) (Receipt, error) {
	return w.sendWithToken(ctx, token, func(ctx context.Context, id writeID) (command.Result, error) {
		return w.config.Send(ctx, command.EncodeResolve(id.session, id.proof, id.seq))
	})
}

// retryWithToken sends a write with the session and sequence number in token. If the original write
// was applied, the state machine deduplicates the retry and returns the original result.
func (w *Writer) retryWithToken(ctx context.Context, token Token, encoded []byte) (Receipt, error) {
	retry := tokenRetry{writer: w, encoded: encoded}
	r, err := w.sendWithToken(ctx, token, retry.send)
	switch {
	case errors.Is(err, errs.ErrUnknownOutcome): // keep this kind, whatever the cause
		if retry.unanswered != nil {
			w.config.Abandoned.add(*retry.unanswered)
		}
	case errors.Is(err, ErrMalformedToken), errors.Is(err, ErrForeignToken):
		err = errs.WithCause(errs.ErrRejected, err)
	case errors.Is(err, errCancelled): // every further retry would be canceled too
		err = errs.WithCause(errs.ErrRejected, errUsedUp)
	}
	return r, err
}

// tokenRetry is the state of one call of retryWithToken.
type tokenRetry struct {
	writer     *Writer
	encoded    []byte
	passes     uint64          // see [command.Order]
	unanswered *abandonedWrite // set if an attempt may still be under way
}

// send makes one attempt at the retry. If the write is fenced, it sends the retry again, now naming
// that fence. A late copy cannot do that, so a newer fence stops it, and the token stays valid.
func (t *tokenRetry) send(ctx context.Context, id writeID) (command.Result, error) {
	w := t.writer
	for {
		f, err := w.pendingFences(ctx)
		if err != nil {
			return command.Result{}, err
		}

		const lowWaterMark = 0 // lets the state machine drop no results
		cmd := command.EncodeWrites(id.session, id.proof, id.seq, lowWaterMark, nil, [][]byte{t.encoded})
		cmd = command.WithOrder(cmd, command.Order{Abandoned: f.list, Passes: t.passes})

		res, err := w.config.Send(ctx, cmd)
		if err != nil {
			if !errors.Is(err, errs.ErrNotApplied) {
				t.unanswered = &abandonedWrite{session: id.session, seq: id.seq, proof: id.proof}
			}
			return res, err
		}

		w.config.Abandoned.remove(f.end)
		if len(res.Outcomes) != 1 || res.Outcomes[0].Status != command.StatusFenced {
			return res, nil
		}
		t.passes = res.Outcomes[0].Index
	}
}

// tokenAttempt makes one attempt to send a command about the write id.
type tokenAttempt func(ctx context.Context, id writeID) (command.Result, error)

// sendWithToken calls attempt for the token's write, and retries until it has that write's result.
// It sends nothing for a token that is malformed or from another cluster, and returns that error.
// If it gives up otherwise, the error is ErrUnknownOutcome with the same token.
func (w *Writer) sendWithToken(ctx context.Context, token Token, attempt tokenAttempt) (Receipt, error) {
	id, err := token.parse()
	if err != nil {
		return Receipt{}, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(w.ctx, func() { cancel(context.Cause(w.ctx)) })()

	var lastErr error
	for retries := 0; ; retries++ {
		leaderChanged := w.config.LeaderChanged()
		outcome, err := w.sendWithTokenOnce(ctx, id, attempt)
		switch {
		case errors.Is(err, ErrForeignToken):
			return Receipt{}, err
		case err == nil:
			r, err := resultOf(outcome, id.seq, nil)
			if err == errs.ErrSessionExpired { // the cluster no longer has the result
				err = UnknownOutcome(token, err)
			}
			return r, err
		case errors.Is(err, errs.ErrTooLarge), errors.Is(err, errs.ErrNoSpace), errors.Is(err, errs.ErrOtherCluster):
			// Retrying is pointless, and the refusal says nothing about the original write.
			return Receipt{}, UnknownOutcome(token, err)
		}
		lastErr = BetterError(lastErr, err)
		if stopReason := w.config.Retry.Pause(ctx, retries, leaderChanged); stopReason != nil {
			return Receipt{}, UnknownOutcome(token, GaveUp(stopReason, lastErr))
		}
	}
}

// sendWithTokenOnce calls attempt once, and returns the outcome of the write id. It
// sends nothing if the token is from another cluster. If the session no longer exists, the outcome
// has StatusForgotten.
func (w *Writer) sendWithTokenOnce(ctx context.Context, id writeID, attempt tokenAttempt) (command.Outcome, error) {
	switch ownCluster := w.config.ClusterID(); {
	case id.cluster == ownCluster, id.cluster.IsZero(): // zero: the ID was unknown when the token was made
	case ownCluster.IsZero():
		return command.Outcome{}, errNoClusterID
	default:
		return command.Outcome{}, fmt.Errorf("%w: %s, this is %s", ErrForeignToken, id.cluster, ownCluster)
	}
	span := command.Span{First: id.seq, Count: 1}
	res, err := attempt(ctx, id)
	switch {
	case err != nil:
		return command.Outcome{}, err
	case res.Status == command.StatusNoSession:
		return command.Outcome{Span: span, Status: command.StatusForgotten}, nil
	case !covers(res.Outcomes, span):
		return command.Outcome{}, fmt.Errorf("%w: it does not cover the token's write", errBadResult)
	}
	return res.Outcomes[0], nil
}

// UnknownOutcome returns an ErrUnknownOutcome with a token for the result.
func UnknownOutcome(token Token, cause error) error {
	return errs.WithToken(errs.ErrUnknownOutcome, cause, string(token))
}

// NotEverywhere returns an ErrNotEverywhere, with the token, for a write that was applied but has
// not reached its commit level.
func NotEverywhere(token Token, cause error) error {
	return errs.WithToken(errs.ErrNotEverywhere, cause, string(token))
}

// TokenOf returns the token that err carries, or "".
func TokenOf(err error) Token { return Token(errs.TokenOf(err)) }
