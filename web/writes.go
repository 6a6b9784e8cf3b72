package web

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
)

// transact atomically applies the operations in the body, which is in JSON Lines format. The
// operations can include conditions. A leading byte order mark is ignored.
func (q *request) transact(w http.ResponseWriter) error {
	db, err := q.writeHandle()
	if err != nil {
		return err
	}

	body, release, err := q.body(w)
	if err != nil {
		return err
	}
	defer release()

	t := records.Transaction{Conditional: true}
	lineNumber := 0
	for line := range bytes.Lines(bytes.TrimPrefix(body, []byte("\ufeff"))) {
		lineNumber++
		line = bytes.TrimSpace(line)
		if len(line) == 0 {
			continue
		}
		if err := t.DecodeJSON(line); err != nil {
			return badRequest(fmt.Errorf("line %d: %w", lineNumber, err))
		}
	}
	if len(t.Conditions) == 0 && t.Batch.Len() == 0 {
		return badRequest(errors.New("the body has no operations"))
	}
	if q.keepsTTL() {
		t.MakeNewKeysPermanent()
	}

	version, err := q.writeIf(db, &t.Batch, t.Conditions)
	if q.keepsTTL() && errors.Is(err, skiff.ErrTTLUnspecified) {
		const advice = `to keep the other keys' TTLs, add {"if":"absent","key":KEY}: that creates a permanent key`
		return fmt.Errorf("%w; %s", err, advice)
	}
	if err != nil {
		return err
	}

	writeJSON(w, http.StatusOK, writeResult{Applied: true, Version: version})
	return nil
}

// writeIf is [skiff.DB.WriteIf] for this request. No disconnected write of the same client and keys
// can take effect after it.
func (q *request) writeIf(db *skiff.DB, batch *leveldb.Batch, conditions []skiff.Condition) (uint64, error) {
	ctx, cancel := q.writeContext()
	defer cancel()
	end := q.s.disconnected.begin(q.Request, batch, cancel)
	defer end()

	version, err := db.WriteIf(ctx, batch, conditions...)
	switch {
	case !errors.Is(err, skiff.ErrTTLUnspecified):
		return version, err
	case q.keepsTTL(): // the key is absent
		return 0, fmt.Errorf("%w; over HTTP, create it with ?ttl=none, or a time such as ?ttl=30m", err)
	}
	return 0, fmt.Errorf("%w; over HTTP, choose with ?ttl=keep, ?ttl=none, or a time such as ?ttl=30m", err)
}

// keepsTTL reports whether the request has ?ttl=keep.
func (q *request) keepsTTL() bool { return q.query.Get("ttl") == "keep" }

// appendValue stores the body under a new key, see [skiff.DB.Append].
func (q *request) appendValue(w http.ResponseWriter) error {
	if !q.query.Has("prefix") {
		return badRequest(errors.New("to store a value under a new key, pass a prefix: /kv?prefix=P"))
	}

	value, release, err := q.body(w)
	if err != nil {
		return err
	}
	defer release()

	ctx, cancel := q.writeContext()
	defer cancel()
	key, err := q.db.Append(ctx, []byte(q.query.Get("prefix")), value)
	if err != nil {
		return err
	}

	writeJSON(w, http.StatusCreated, json.RawMessage(records.AppendJSON(nil, records.Record{Key: key, KeyOnly: true})))
	return nil
}

// writeResult is the JSON result of a write.
type writeResult struct {
	Applied bool   `json:"applied"`
	Version uint64 `json:"version,omitempty"`
	Reason  string `json:"reason,omitempty"` // why it was not applied
}

// outcome looks up the result of a write with an unknown outcome, by its retry token.
func (q *request) outcome(w http.ResponseWriter) error {
	ctx, cancel := q.readContext()
	defer cancel()

	version, err := q.db.Resolve(ctx, skiff.Token(q.pathParam))
	switch {
	case err == nil:
		writeJSON(w, http.StatusOK, writeResult{Applied: true, Version: version})
	case errors.Is(err, skiff.ErrUnknownOutcome), errors.Is(err, leveldb.ErrClosed):
		return err
	case errors.Is(err, skiff.ErrNotApplied), errors.Is(err, skiff.ErrRejected):
		writeJSON(w, http.StatusOK, writeResult{Reason: err.Error()})
	default:
		return badRequest(err)
	}
	return nil
}
