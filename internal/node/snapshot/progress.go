package snapshot

import "slices"

// Transfer is a snapshot transfer in progress.
type Transfer struct {
	Peer      string // the node at the other end
	Receiving bool   // from Peer; otherwise sending to it
	Index     uint64 // the last log entry in the state
	Bytes     int64  // on the wire, so far
	Total     int64  // the expected total of Bytes
}

// InProgress returns the running transfers, oldest first.
func (t *Transfers) InProgress() []Transfer {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]Transfer, len(t.running))
	for i, r := range t.running {
		list[i] = *r
	}
	return list
}

// track lists a transfer as in progress until end is called. count adds to its byte count, and
// calls Config.OnProgress about once per MiB.
func (t *Transfers) track(started Transfer) (count func(n int), end func()) {
	const step = 1 << 20
	reported := int64(0)
	r := &started
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running = append(t.running, r)
	count = func(n int) {
		t.mu.Lock()
		r.Bytes += int64(n)
		now := *r
		t.mu.Unlock()
		if now.Bytes-reported >= step {
			reported = now.Bytes
			t.config.OnProgress(now)
		}
	}
	end = func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.running = slices.DeleteFunc(t.running, func(other *Transfer) bool { return other == r })
	}
	return count, end
}
