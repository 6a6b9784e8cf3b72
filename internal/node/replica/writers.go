package replica

import (
	"context"

	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// writers holds the node's session writers. Each writer has its own session in the cluster.
type writers struct {
	own        *session.Writer  // for the embedding program, which has all permissions
	byRole     *session.Writers // for all other callers
	large      *session.Writers // for large writes, which are throttled, see lanes
	background *session.Writers // for background writes, which are throttled too
	urgent     *session.Writer  // for lease writes that must not wait behind others, see writeForKeeper
}

func (r *Replica) newWriters() writers {
	return writers{
		own:        r.newWriter(""), // the empty caller is the embedding program
		byRole:     session.NewWriters(r.newWriter),
		large:      session.NewWriters(r.newWriter),
		background: session.NewWriters(r.newBackgroundWriter),
		urgent: r.newWriterTo(func(ctx context.Context, cmd []byte) (command.Result, error) {
			return r.Send(urgent(ctx), "", cmd)
		}),
	}
}

// newWriter returns a writer that sends its commands on behalf of caller c.
func (r *Replica) newWriter(c access.Caller) *session.Writer {
	return r.newWriterTo(func(ctx context.Context, cmd []byte) (command.Result, error) { return r.Send(ctx, c, cmd) })
}

// newBackgroundWriter is like newWriter, but marks each command as one that may be throttled.
func (r *Replica) newBackgroundWriter(c access.Caller) *session.Writer {
	return r.newWriterTo(func(ctx context.Context, cmd []byte) (command.Result, error) {
		return r.Send(ctx, c, command.InBackground(cmd))
	})
}

// newWriterTo returns a session writer that calls send for each attempt to apply a command.
func (r *Replica) newWriterTo(send func(context.Context, []byte) (command.Result, error)) *session.Writer {
	return session.New(r.ctx, session.Config{
		Send:          send,
		LeaderChanged: r.LeaderChanged,
		ClusterID:     r.config.ClusterID,
		Retry:         r.config.Retry,
		SyncTime:      r.raft.SyncTime,
		GaveUp:        r.countGaveUp,
		Abandoned:     &r.abandoned,
	})
}

// Write applies a write on behalf of caller c, see [session.Writer.Write]. Unless the write has a
// retry token, Write creates a writer for c and keeps it. So the code that calls Write must first
// check that c has a valid role; otherwise invented roles could create any number of writers.
func (r *Replica) Write(ctx context.Context, c access.Caller, w *session.Write) (session.Receipt, error) {
	writer := r.writers.own
	var err error
	switch {
	case w.Token != nil:
		writer = r.newWriter(c) // uses the token's session, and opens no new session
	case w.Background:
		writer, err = r.writers.background.Of(c)
	case w.IsLarge():
		writer, err = r.writers.large.Of(c)
	case c != "":
		writer, err = r.writers.byRole.Of(c)
	}
	if err != nil {
		return session.Receipt{}, err
	}
	return writer.Write(ctx, w)
}

// Resolve returns the result of an earlier write, see [session.Writer.Resolve].
func (r *Replica) Resolve(ctx context.Context, t session.Token) (session.Receipt, error) {
	return r.writers.own.Resolve(ctx, t)
}

// Close fails the waiting writes with reason. The node's context must be canceled first.
func (r *Replica) Close(reason error) {
	r.writers.own.Close(reason)
	r.writers.byRole.Close(reason)
	r.writers.large.Close(reason)
	r.writers.urgent.Close(reason)
	r.writers.background.Close(reason)
}
