package web

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/base/duration"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// readHandle returns the database handle with the read consistency that the request asks for.
func (q *request) readHandle() (*skiff.DB, error) {
	switch q.query.Get("read") {
	case "":
		return q.db, nil
	case "linearizable":
		return q.db.WithConsistency(skiff.LinearizableReads), nil
	case "stale":
		return q.db.WithConsistency(skiff.StaleReads), nil
	}
	return nil, badRequest(errors.New("read must be linearizable or stale"))
}

// get serves GET and HEAD for one key. The ETag is the key's version.
func (q *request) get(w http.ResponseWriter) error {
	db, err := q.readHandle()
	if err != nil {
		return err
	}

	ctx, cancel := q.readContext()
	defer cancel()
	result, err := q.readShared(ctx, db)
	if err != nil {
		return err
	}
	defer q.s.responses.release(result)

	value := result.changes[0].Value
	version := result.changes[0].Version
	w.Header().Set("ETag", etag(version))
	if expiry := result.changes[0].Expiry; expiry != skiff.ExpiryNone {
		w.Header().Set("Skiff-Expires", expiry.String())
	}
	if !q.ifMatchHolds(version) {
		return &statusError{http.StatusPreconditionFailed,
			fmt.Errorf("the key's ETag does not match %.100s", q.Header.Get("If-Match"))}
	}
	if q.notModified(version) {
		w.WriteHeader(http.StatusNotModified)
		return nil
	}

	w.Header().Set("Content-Length", strconv.Itoa(len(value)))
	out := newStream(w, "application/octet-stream")
	defer out.close()
	if q.Method == http.MethodGet {
		if err := out.write(value); err != nil {
			return out.fail(err)
		}
	}
	return nil
}

// put serves PUT: it stores the request body under the key.
func (q *request) put(w http.ResponseWriter) error {
	value, release, err := q.body(w)
	if err != nil {
		return err
	}
	defer release()

	batch := new(leveldb.Batch)
	batch.Put([]byte(q.pathParam), value)
	return q.write(w, batch)
}

// remove serves DELETE for one key.
func (q *request) remove(w http.ResponseWriter) error {
	batch := new(leveldb.Batch)
	batch.Delete([]byte(q.pathParam))
	return q.write(w, batch)
}

// write writes a batch for the key in the path, with the conditions in the headers.
func (q *request) write(w http.ResponseWriter, batch *leveldb.Batch) error {
	conditions, err := q.conditions()
	if err != nil {
		return err
	}

	db, err := q.writeHandle()
	if err != nil {
		return err
	}

	version, err := q.writeIf(db, batch, conditions)
	if err != nil {
		return err
	}

	if q.Method == http.MethodPut {
		w.Header().Set("ETag", etag(version))
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// writeHandle returns the database handle with the TTL or the lease that the request asks for.
func (q *request) writeHandle() (*skiff.DB, error) {
	switch ttl := q.query.Get("ttl"); {
	case q.query.Has("lease") && q.query.Has("ttl"):
		return nil, badRequest(errors.New("ttl cannot be combined with lease"))
	case q.query.Has("lease"):
		id, err := leaseID(q.query.Get("lease"))
		return q.db.Leases().DB(id), err
	case !q.query.Has("ttl"):
		return q.db, nil
	case ttl == "keep":
		return q.db.KeepTTL(), nil
	case ttl == "none":
		return q.db.WithoutTTL(), nil
	}

	ttl, err := duration.Parse(q.query.Get("ttl"))
	if err != nil {
		return nil, badRequest(errors.New("ttl must be a duration such as 30s, keep or none"))
	}
	return q.db.WithTTL(ttl), nil
}

// list streams the keys under a prefix and their values, from one snapshot.
func (q *request) list(w http.ResponseWriter) error {
	db, err := q.readHandle()
	if err != nil {
		return err
	}
	if !q.ProtoAtLeast(1, 1) { // an HTTP/1.0 client could not detect a truncated list
		return &statusError{http.StatusHTTPVersionNotSupported,
			errors.New(`lists need HTTP/1.1; for nginx, set "proxy_http_version 1.1"`)}
	}

	keys, limit, err := q.listRange()
	if err != nil {
		return err
	}

	release, err := q.s.streams.acquire(q.caller(), forList)
	if err != nil {
		return err
	}
	defer release()

	// An error after the first byte aborts the handler, so only a list that has sent nothing repeats.
	return reopen.Do(func() error { return q.sendList(w, db, *keys, limit) })
}

// sendList sends a list from one snapshot.
func (q *request) sendList(w http.ResponseWriter, db *skiff.DB, keys util.Range, limit int) error {
	// The snapshot uses the request's context, so opening it would wait for a leader without a
	// timeout. Wait for a leader first, with a read that has one.
	ctx, cancel := q.readContext()
	_, err := db.WithContext(ctx).Has([]byte(q.query.Get("prefix")), nil)
	cancel()
	if err != nil {
		return err
	}

	snapshot, err := db.WithContext(q.Context()).GetSnapshot()
	if err != nil {
		return err
	}
	defer snapshot.Release()

	l := &listing{
		request:     q,
		snapshot:    snapshot,
		keys:        &keys,
		left:        limit,
		out:         newStream(w, "application/jsonl"),
		keptAliveAt: time.Now(),
	}
	defer l.out.close()
	if err := l.send(); err != nil {
		return l.out.fail(err)
	}
	return nil
}

// listing is the state of a list response.
type listing struct {
	*request
	snapshot    *skiff.Snapshot
	keys        *util.Range // the range that remains to be sent
	left        int         // remaining number of keys, or -1 for no limit
	out         *stream
	buf         []byte    // encoded output that is not sent yet
	keptAliveAt time.Time // when the snapshot was last kept alive
}

// send streams the whole list. Whenever a large value does not fit into the response budget, it
// waits for memory without an open iterator, and then resumes at that key.
func (l *listing) send() error {
	var reserved *reservation
	for {
		size, err := l.sendUntilFull(reserved)
		if err == nil {
			err = l.flush() // by this point the iterator has released its large value
		}
		if err != nil || size == 0 {
			return err
		}
		if reserved, err = l.reserve(size); err != nil {
			return err
		}
	}
}

// sendUntilFull sends keys and values, and may leave the last few in buf. If the response budget
// cannot hold a large value, it stops and returns that value's size. It takes ownership of
// reserved, which is memory for the first value, or nil.
func (l *listing) sendUntilFull(reserved *reservation) (size int, err error) {
	defer func() { reserved.release() }()
	it := l.snapshot.NewIterator(l.keys, nil)
	defer it.Release()

	encoder := records.Encoder{Spill: l.spill}
	for ; l.left != 0 && it.Next(); l.left-- {
		// Only values larger than one write to the client (pieceSize) are charged to the budget.
		if size := len(it.Value()); size > pieceSize && reserved == nil {
			reserved = l.s.responses.tryReserve(l.caller(), size)
			if reserved == nil {
				l.keys.Start = bytes.Clone(it.Key()) // resume at this key
				return size, nil
			}
		}

		record := records.Record{Key: it.Key(), Value: it.Value(), Expiry: records.ExpiryAt(it)}
		l.buf = append(encoder.AppendJSON(l.buf, record), '\n')
		if len(l.buf) >= pieceSize/2 {
			if err := l.flush(); err != nil {
				return 0, err
			}
		}

		reserved.release()
		reserved = nil
	}
	return 0, it.Error()
}

// spill is the JSON encoder's callback for a full buffer. It sends part of a value, and keeps the
// snapshot alive with a dummy read. If the handler runs on a remote client, the node closes an idle
// snapshot, and sending one large value can take longer than that.
func (l *listing) spill(part []byte) []byte {
	if time.Since(l.keptAliveAt) > client.RenewView {
		l.keptAliveAt = time.Now()
		_, _ = l.snapshot.Has([]byte(l.query.Get("prefix")), nil) // the next real read returns any error
	}
	return l.out.spill(part)
}

// flush sends the buffered output. It sends nothing if the buffer is empty, so that an error
// response is still possible.
func (l *listing) flush() error {
	if len(l.buf) == 0 {
		return nil
	}
	part := l.buf
	l.buf = part[:0]
	return l.out.write(part)
}

// listRange returns the key range of a list request, and its limit, or -1 for no limit.
func (q *request) listRange() (*util.Range, int, error) {
	keys := util.BytesPrefix([]byte(q.query.Get("prefix")))
	limit := -1
	if after := q.query.Get("after"); q.query.Has("after") && after >= string(keys.Start) {
		keys.Start = append([]byte(after), 0) // the smallest key greater than after
	}

	if q.query.Has("limit") {
		n, err := strconv.Atoi(q.query.Get("limit"))
		if err != nil || n < 1 {
			return nil, 0, badRequest(errors.New("limit must be a positive number"))
		}
		limit = n
	}
	return keys, limit, nil
}
