package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
)

// watch sends each commit as a server-sent event. Its id is the cursor, which an EventSource sends when it connects again, to any node.
func (q *request) watch(w http.ResponseWriter) error {
	if !canFlush(w) {
		return &statusError{http.StatusInternalServerError, errors.New("events would not arrive: a handler around this one hides the Flush method of the ResponseWriter; give its own writer a method Unwrap")}
	}
	leave, err := q.s.streams.enter(q.caller(), false)
	if err != nil {
		return q.askToReconnect(w, err)
	}
	defer leave()
	out := newStream(w, "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // for nginx, which would hold events back
	// Without a leader, the first commit takes as long as there is none, and a proxy would give up.
	defer out.close()
	defer time.AfterFunc(ioTimeout/10, func() { out.begin(q.endComment(":")) }).Stop()
	cursor := cmp.Or(q.Header.Get("Last-Event-ID"), q.query.Get("lastEventId"), q.query.Get("after"))
	v := &watchStream{request: q, keys: util.BytesPrefix([]byte(q.query.Get("prefix"))), out: out, checked: time.Now(), reached: skiff.Cursor(cursor)}
	defer func() { v.reserved.release() }()
	snapshot := cursor == resetID || cursor == "" && q.query.Has("state")
	if !snapshot {
		err = v.sendChanges()
	}
	if snapshot || errors.Is(err, skiff.ErrCompacted) || errors.Is(err, skiff.ErrCursor) {
		if err = v.sendState(); err == nil {
			err = v.sendChanges()
		}
	}
	if begun := out.close(); begun || q.Context().Err() != nil {
		return nil // an EventSource connects again
	}
	return q.askToReconnect(w, err)
}

// askToReconnect makes an EventSource connect again after an error that can pass, which it would not do after an answer with that error.
func (q *request) askToReconnect(w http.ResponseWriter, err error) error {
	if statusOf(err) != http.StatusServiceUnavailable {
		return err
	}
	w.Header().Set("Content-Type", "text/event-stream")
	fmt.Fprint(w, q.endComment(fmt.Sprintf(": %s\nretry: 2000", strings.ReplaceAll(err.Error(), "\n", " ")))) // the client may be gone
	return nil
}

// wantsEvents reports whether a client asks for server-sent events, as all libraries for them do. It gets progress marks as events of their
// own type, with data: Firefox, Safari and several libraries forget the id of an event without data. Others, such as scripts that use curl
// and wait for lines with data, get marks without.
func (q *request) wantsEvents() bool {
	return strings.Contains(strings.ToLower(strings.Join(q.Header.Values("Accept"), ",")), "text/event-stream")
}

// endComment ends lines that are no event. After them, some libraries would take an empty line for an event without data.
func (q *request) endComment(lines string) string {
	if q.wantsEvents() {
		return lines + "\n"
	}
	return lines + "\n\n"
}

// tokenRecheckInterval is how often a watch checks that its caller's token still exists. A cluster that checks rights does so for each commit.
const tokenRecheckInterval = 30 * time.Second

// watchStream is a watch that is being sent.
type watchStream struct {
	*request
	keys     *util.Range
	out      *stream
	checked  time.Time    // when its caller's token existed
	reached  skiff.Cursor // of the last commit that was sent
	reserved *reservation // for the next commit with changes, after one had no room
}

// resetID is the id of a reset event. A client that reconnects with it has an incomplete snapshot,
// and gets a new one. Earlier versions do the same for any id that is not a cursor.
const resetID = "reset"

// reset tells the client to drop its keys, before a snapshot. The id comes first, so that a client
// that reads line by line never drops its keys while it keeps its old id.
var reset = []byte("id: " + resetID + "\nevent: reset\ndata: {}\n\n")

// sendState sends a copy of the state, and then what has changed meanwhile, which the log may not have any more. No event has a cursor as
// its id before the copy is complete. So a client that connects again meanwhile gets another copy.
func (w *watchStream) sendState() error {
	ctx, leave, err := w.s.snapshots.begin(w.Context())
	if err != nil {
		return err
	}
	defer leave()
	first, marks := reset, 0
	for commit, err := range w.db.Watch(ctx, w.keys, skiff.WithState(), skiff.ProgressEvery(0)) { // 0: as soon as it has caught up
		if err != nil {
			return err
		}
		fits, err := w.send(ctx, &commit, first)
		if err == nil && !fits { // the copy cannot go on later, so this waits here: few copies run at a time
			if w.reserved, err = w.reserve(sizeOf(commit.Changes)); err == nil {
				_, err = w.send(ctx, &commit, first)
			}
		}
		if err != nil {
			return err
		}
		first = nil
		if !commit.Copy && len(commit.Changes) == 0 {
			marks++
		}
		if marks == 2 { // the first one has ended the copy
			break
		}
	}
	return nil
}

// sendChanges sends the commits after w.reached, or from now on, until there is an error.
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

// sendUntilFull sends commits until there is no room for one, and returns how much that needs.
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

// send sends a commit if there is room for its changes. It replaces them by those that all watches share. first comes before the commit.
func (w *watchStream) send(ctx context.Context, commit *skiff.Commit, first []byte) (fits bool, err error) {
	if w.s.options.DB == nil && time.Since(w.checked) > tokenRecheckInterval {
		w.checked = time.Now()
		if _, err := w.s.defaultDB(w.Request); err != nil {
			return false, err
		}
	}
	if len(commit.Changes) > 0 { // a progress mark needs no room
		about := payloadKey{w.query.Get("prefix"), string(commit.Changes[0].Key), commit.Version}
		kept := w.s.responses.acquire(w.caller, about, commit.Changes, w.reserved)
		w.reserved = nil
		if kept == nil {
			return false, nil
		}
		defer w.s.responses.release(kept)
		commit.Changes = kept.changes
	}
	w.reached = commit.Cursor
	return true, w.sendCommit(ctx, *commit, first)
}

// sendCommit sends a commit as an event. first comes before it.
func (w *watchStream) sendCommit(ctx context.Context, commit skiff.Commit, first []byte) error {
	event, id := slices.Clone(first), ""
	if !commit.Copy {
		id = fmt.Sprintf("id: %s\n", commit.Cursor)
	}
	json := records.Encoder{Spill: func(part []byte) []byte {
		if ctx.Err() == nil { // otherwise this copy of the state has to give way
			return w.out.spill(part)
		}
		return part[:0]
	}}
	switch {
	case commit.Copy && len(commit.Changes) == 0: // the copy begins again
		event = append(event, reset...)
	case w.wantsEvents():
		if len(commit.Changes) == 0 {
			event = append(event, "event: progress\n"...)
		}
		// The id comes last: fetch-event-source would go on after an event that has broken off.
		event = json.AppendCommit(append(event, "data: "...), commit)
		event = append(append(event, id...), '\n')
	case len(commit.Changes) > 0:
		event = append(event, id...)
		event = append(json.AppendCommit(append(event, "data: "...), commit), '\n')
	default:
		event = append(append(event, id...), ":\n\n"...)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return w.out.write(event)
}
