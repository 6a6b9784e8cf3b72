package limiter

import "time"

// periodLength is long enough to even out batches of requests, and short enough that the end of an
// overload shows within two seconds.
const periodLength = time.Second

// demand tracks whether requests arrive faster than they are served. It remembers the current
// period and the one before it.
type demand struct {
	pending           int // requests that are queued or in flight
	began             time.Time
	current, previous period
}

// period summarizes the requests of one periodLength.
type period struct {
	peak                   int // the most pending requests
	sentBytes, gaveUpBytes int64
	succeeded              int           // requests
	gaveUp                 int           // requests whose callers stopped waiting
	timeout                time.Duration // the longest wait of those callers
}

// advance starts a new period if the current one is over.
func (d *demand) advance(now time.Time) {
	age := now.Sub(d.began)
	if age < periodLength {
		return
	}

	d.previous = d.current
	d.current = period{peak: d.pending}
	if age >= 2*periodLength { // nothing has happened for a whole period
		d.previous = d.current
	}
	d.began = now
}

func (d *demand) add(requests int) {
	d.pending += requests
	d.current.peak = max(d.current.peak, d.pending)
}

func (d *demand) addGaveUp(bytes int, waited time.Duration) {
	d.current.gaveUpBytes += int64(bytes)
	d.current.gaveUp++
	d.current.timeout = max(d.current.timeout, waited)
}

func (d *demand) gaveUp() int { return d.current.gaveUp + d.previous.gaveUp }

// excess returns how many more requests have recently arrived than were served: the growth of the
// backlog, plus the requests that were given up. It is 0 for a fixed number of callers that each
// wait for their result, however long that takes.
func (d *demand) excess() int { return max(d.current.peak-d.previous.peak, 0) + d.gaveUp() }

// timeout estimates the callers' timeout: the longest wait of those that have recently given up. The
// queue uses it to skip requests that would finish too late, which breaks the FIFO order.
//
// So timeout returns 0 while few callers give up: less than one byte for every eight that were sent,
// or are in flight. Serving their requests in vain then costs at most an eighth of the capacity.
func (d *demand) timeout(inFlight int) time.Duration {
	if 8*(d.current.gaveUpBytes+d.previous.gaveUpBytes) <
		max(d.current.sentBytes+d.previous.sentBytes, int64(inFlight)) {
		return 0
	}
	return max(d.current.timeout, d.previous.timeout)
}
