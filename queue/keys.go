package queue

import (
	"bytes"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// layout is the prefix of a queue. Its methods build and parse the stored keys, which
// docs/internals/formats.md describes. The queue ignores all other keys under its prefix.
type layout string

func (l layout) check() error {
	isUnprintable := func(r rune) bool { return !unicode.IsPrint(r) }
	if l == "" || !utf8.ValidString(string(l)) || strings.ContainsFunc(string(l), isUnprintable) {
		return &skiff.OptionError{Field: "prefix", Reason: `must be printable text, such as "mail/"`}
	}
	return nil
}

// owner returns the key that has the ID of the cluster that works on the queue.
func (l layout) owner() []byte { return []byte(l + "cluster") }

// workers returns the prefix of the keys of a cluster's workers. Each key has its worker's lease.
// Backups and links copy such keys, so the cluster's ID keeps a copy from counting as alive.
func (l layout) workers(cluster string) string { return string(l) + "worker/" + cluster + "/" }

// jobs returns the range of the jobs in one state.
func (l layout) jobs(s state) *util.Range { return prefixRange(string(l) + string(s) + "/") }

func prefixRange(prefix string) *util.Range { return util.BytesPrefix([]byte(prefix)) }

// rangeOf returns the range that has only key.
func rangeOf(key []byte) *util.Range {
	return &util.Range{Start: key, Limit: slices.Concat(key, []byte{0})}
}

// state is the first part of a job's key. Each state has its own range, so jobs that are not due
// are never in the way of those that are.
type state string

const (
	ready     state = "ready"     // due, whatever the clocks say; its time only orders it
	scheduled state = "scheduled" // due at its time
	running   state = "running"   // claimed by a worker, which may have died since
	dead      state = "dead"      // a dead letter; its time is that of the last failure
)

// header is the content of a job's key. Each change of a job moves it to a key that it has never
// had. So skiff.IfPresent is the only condition that a change needs, and a stale view is harmless.
type header struct {
	state    state
	time     time.Time
	id       string
	attempts int    // that have started
	worker   string // only in the state running
}

// timeLayout sorts as text between firstTime and lastTime.
const timeLayout = "2006-01-02T15:04:05.000000Z"

var (
	firstTime = time.Unix(0, 0)
	lastTime  = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)
)

// job returns the key of a job.
func (l layout) job(h header) string {
	t := h.time.Add(time.Microsecond - 1) // Format truncates, and a job must not be early
	if t.Before(firstTime) {
		t = firstTime
	}

	key := string(l) + string(h.state) + "/" + t.UTC().Format(timeLayout) + "/" + h.id + "/" + strconv.Itoa(h.attempts)
	if h.state == running {
		key += "/" + h.worker
	}
	return key
}

// parseJob parses a key such as "mail/ready/2027-01-02T15:04:05.000000Z/LQ4…/0".
func (l layout) parseJob(key string) (h header, isJob bool) {
	parts := strings.Split(strings.TrimPrefix(key, string(l)), "/")
	switch h.state = state(parts[0]); {
	case h.state == running && len(parts) == 5:
		h.worker = parts[4]
	case (h.state == ready || h.state == scheduled || h.state == dead) && len(parts) == 4:
	default:
		return h, false
	}

	t, timeErr := time.Parse(timeLayout, parts[1])
	attempts, attemptsErr := strconv.ParseUint(parts[3], 10, 30)
	h.time, h.id, h.attempts = t, parts[2], int(attempts)
	return h, timeErr == nil && attemptsErr == nil
}

// entry is a stored job.
type entry struct {
	header
	key   string
	value []byte
	hash  uint32 // of the ID; selects the worker that should claim the job

	// dueSince is when this worker first knew that the job is due, on its own clock. It is zero for
	// a scheduled job until the cluster's clock has confirmed that.
	dueSince time.Time
}

// parseEntry returns the job with a key. The result shares value.
func (l layout) parseEntry(key string, value []byte) (e *entry, isJob bool) {
	h, isJob := l.parseJob(key)
	if !isJob {
		return nil, false
	}

	e = &entry{header: h, key: key, value: value, hash: crc32.ChecksumIEEE([]byte(h.id))}
	if h.state != scheduled {
		e.dueSince = time.Now()
	}
	return e, true
}

// maxFailure is how many bytes of an error's text are stored.
const maxFailure = 1000

// withFailure returns the value of a job that has failed: its payload, which is JSON without a
// newline, and a second line with the error. The payload is never encoded again, so an older
// program cannot drop fields from it.
func withFailure(payload []byte, failure error) []byte {
	text := failure.Error()
	text = strings.ToValidUTF8(text[:min(len(text), maxFailure)], "")
	return slices.Concat(payload, []byte("\n"), []byte(text))
}

// splitValue is the inverse of withFailure. A job that has not failed has only its payload.
func splitValue(value []byte) (payload []byte, failure string) {
	payload, text, _ := bytes.Cut(value, []byte("\n"))
	return payload, string(text)
}
