package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// watch sends each commit as a server-sent event. The event's id is the cursor. An EventSource
// sends that id when it reconnects, and can resume on any node.
func (q *request) watch(w http.ResponseWriter) error {
	if !canFlush(w) {
		return &statusError{http.StatusInternalServerError,
			errors.New("cannot stream events: middleware hides the Flush method of the ResponseWriter; " +
				"add an Unwrap method to its writer")}
	}

	release, err := q.s.streams.acquire(q.caller(), forWatch)
	if err != nil {
		return q.askToReconnect(w, err)
	}
	defer release()

	ctx, cancel := untilShutdown(q.Context())
	defer cancel()
	q.Request = q.WithContext(ctx)

	if token, ok := bearerToken(q.Request); ok && q.s.options.DB == nil {
		go q.s.recheckToken(ctx, token, cancel)
	}

	out := newStream(w, q.streamType())
	w.Header().Set("X-Accel-Buffering", "no") // keeps nginx from buffering events
	defer out.close()

	// Without a leader, the first commit can take indefinitely. Send a comment early, so that a
	// proxy does not time out.
	defer time.AfterFunc(ioTimeout/10, func() { out.sendIfNotStarted(q.endComment(":")) }).Stop()

	cursor := cmp.Or(q.Header.Get("Last-Event-ID"), q.query.Get("lastEventId"), q.query.Get("after"))
	events := &watchStream{
		request: q,
		keys:    util.BytesPrefix([]byte(q.query.Get("prefix"))),
		out:     out,
		reached: skiff.Cursor(cursor),
	}
	defer func() { events.reserved.release() }()

	// An initial snapshot is sent if the client asks for the current state, or reconnects during a
	// snapshot (resetID). It is also sent if the watch cannot resume at the cursor.
	needsSnapshot := cursor == resetID || cursor == "" && q.query.Has("state")
	if !needsSnapshot {
		err = events.sendChanges()
	}
	if needsSnapshot || errors.Is(err, skiff.ErrCompacted) || errors.Is(err, skiff.ErrCursor) {
		if err = events.sendSnapshot(); err == nil {
			err = events.sendChanges()
		}
	}

	if started := out.close(); started || q.Context().Err() != nil {
		return nil // an EventSource reconnects
	}
	return q.askToReconnect(w, err)
}

// recheckEvery is the interval at which the token of a watch is checked.
const recheckEvery = 10 * time.Second

// recheckToken calls onInvalid once an access token is invalid, unless ctx is done first. A handle
// from AsToken notices a revocation, but not the deletion of its token's secret.
func (s *service) recheckToken(ctx context.Context, token string, onInvalid func()) {
	for range syncutil.Every(ctx, recheckEvery) {
		if _, err := s.db.AsToken(ctx, token); isInvalidToken(err) {
			onInvalid()
			return
		}
	}
}

// askToReconnect turns a temporary error (503) into an event stream that only has a retry hint. An
// EventSource reconnects after that, but would give up after an error status. Other errors are
// returned unchanged.
func (q *request) askToReconnect(w http.ResponseWriter, err error) error {
	if statusOf(err) != http.StatusServiceUnavailable {
		return err
	}

	w.Header().Set("Content-Type", q.streamType())
	retry := time.Second + rand.N(2*time.Second) // with jitter, so that the refused clients do not return together
	hint := fmt.Sprintf(": %s\nretry: %d", strings.ReplaceAll(err.Error(), "\n", " "), retry.Milliseconds())
	fmt.Fprint(w, q.endComment(hint)) // the client may have disconnected
	return nil
}

// wantsEvents reports whether the client accepts text/event-stream, as all SSE libraries do. Such a
// client gets progress notifications as "progress" events with data, because Firefox, Safari and
// several libraries ignore the id of an event without data. Other clients, such as curl scripts
// that wait for data lines, get progress notifications without data.
func (q *request) wantsEvents() bool {
	return strings.Contains(strings.ToLower(strings.Join(q.Header.Values("Accept"), ",")), "text/event-stream")
}

// streamType returns the Content-Type of a watch. Python's requests decodes text/* without a charset
// as Latin-1. But SSE clients may compare the whole header, as the README of fetch-event-source 2.0.1
// does. So they get no charset, and sendCommit sends them only ASCII.
func (q *request) streamType() string {
	if q.wantsEvents() {
		return "text/event-stream"
	}
	return "text/event-stream; charset=utf-8"
}

// endComment appends the line ending to SSE lines that are not an event, such as comments. SSE
// clients get no empty line after them, because some libraries would dispatch an event without
// data.
func (q *request) endComment(lines string) string {
	if q.wantsEvents() {
		return lines + "\n"
	}
	return lines + "\n\n"
}

// watchStream is the state of a watch response.
type watchStream struct {
	*request
	keys     *util.Range
	out      *stream
	reached  skiff.Cursor // cursor of the last commit sent
	reserved *reservation // memory for the next commit with changes, after one did not fit
}

// resetID is the id of a reset event. A client that reconnects with it has an incomplete snapshot,
// and gets a new one.
const resetID = "reset"

// resetEvent tells the client to drop its keys, before a snapshot. The id comes first, so that a client
// that reads line by line never drops its keys while it keeps its old id.
var resetEvent = []byte("id: " + resetID + "\nevent: reset\ndata: {}\n\n")

// sendSnapshot sends an initial snapshot, and then the changes made during the snapshot, which the
// Raft log may no longer contain. No event has a cursor as its id until the snapshot is complete.
// So a client that reconnects earlier gets a new snapshot.
func (w *watchStream) sendSnapshot() error {
	ctx, release, err := w.s.snapshots.acquire(w.Context())
	if err != nil {
		return err
	}
	defer release()

	preamble := resetEvent // sent once, before the first commit
	notifications := 0
	// 0: notify as soon as it has caught up
	for commit, err := range w.db.Watch(ctx, w.keys, skiff.WithState(), skiff.ProgressEvery(0)) {
		if err != nil {
			return err
		}

		fits, err := w.send(ctx, &commit, preamble)
		if err == nil && !fits { // a snapshot cannot be resumed, so wait here; snapshotLimiter bounds the waiters
			if w.reserved, err = w.reserve(sizeOf(commit.Changes)); err == nil {
				_, err = w.send(ctx, &commit, preamble)
			}
		}
		if err != nil {
			return err
		}

		preamble = nil
		if !commit.Copy && len(commit.Changes) == 0 { // a progress notification, not a snapshot chunk
			notifications++
		}
		if notifications == 2 { // the first notification completes the snapshot, the second the catch-up
			break
		}
	}
	return nil
}

// sendChanges sends the commits after the cursor w.reached, or from now on if that is empty, until
// an error occurs. If a commit does not fit into the response budget, sendChanges waits for memory,
// and then watches again from the last commit sent.
func (w *watchStream) sendChanges() error {
	for {
		size, err := w.sendUntilFull()
		if err == nil {
			w.reserved, err = w.reserve(size)
		}
		if err != nil {
			return err
		}
	}
}

// sendUntilFull sends commits until one does not fit into the response budget, and returns the size
// of that commit.
func (w *watchStream) sendUntilFull() (size int, err error) {
	for commit, err := range w.db.Watch(w.Context(), w.keys, skiff.After(w.reached)) {
		if err != nil {
			return 0, err
		}
		if fits, err := w.send(w.Context(), &commit, nil); err != nil || !fits {
			return sizeOf(commit.Changes), err
		}
	}
	return 0, nil
}

// send sends a commit if its changes fit into the response budget. It replaces commit.Changes with
// the copy that all watches share. The preamble is sent before the commit.
func (w *watchStream) send(ctx context.Context, commit *skiff.Commit, preamble []byte) (fits bool, err error) {
	if len(commit.Changes) > 0 { // a progress notification needs no memory
		key := payloadKey{w.query.Get("prefix"), string(commit.Changes[0].Key), commit.Version}
		shared := w.s.responses.acquire(w.caller, key, commit.Changes, w.reserved)
		w.reserved = nil
		if shared == nil {
			return false, nil
		}
		defer w.s.responses.release(shared)
		commit.Changes = shared.changes
	}

	w.reached = commit.Cursor
	return true, w.sendCommit(ctx, *commit, preamble)
}

// sendCommit sends the preamble, and then the commit as an event.
func (w *watchStream) sendCommit(ctx context.Context, commit skiff.Commit, preamble []byte) error {
	event := slices.Clone(preamble)
	id := ""
	if !commit.Copy { // a chunk of the initial snapshot has no cursor
		id = fmt.Sprintf("id: %s\n", commit.Cursor)
	}

	encoder := records.Encoder{Spill: func(part []byte) []byte {
		if ctx.Err() == nil { // otherwise the snapshot was preempted, or the client has left
			return w.out.spill(part)
		}
		return part[:0]
	}}
	encoder.ASCII = w.wantsEvents() // see streamType

	switch {
	case commit.Copy && len(commit.Changes) == 0: // the snapshot restarts
		event = append(event, resetEvent...)
	case w.wantsEvents(): // an SSE library
		if len(commit.Changes) == 0 {
			event = append(event, "event: progress\n"...)
		}
		// The id comes last. Otherwise fetch-event-source would resume after an event that was
		// truncated.
		event = encoder.AppendCommit(append(event, "data: "...), commit)
		event = append(append(event, id...), '\n')
	case len(commit.Changes) > 0:
		event = append(event, id...)
		event = append(encoder.AppendCommit(append(event, "data: "...), commit), '\n')
	default: // a progress notification for other clients: the id, without data
		event = append(append(event, id...), ":\n\n"...)
	}

	if err := ctx.Err(); err != nil {
		return err
	}
	return w.out.write(event)
}
