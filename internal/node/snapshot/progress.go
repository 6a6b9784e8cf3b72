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

// track lists a transfer as in progress until end is called. The returned function count adds n to
// the transfer's Bytes, and calls Config.OnProgress about once per MiB.
func (t *Transfers) track(started Transfer) (count func(n int), end func()) {
	const step = 1 << 20
	reported := int64(0)
	transfer := &started

	t.mu.Lock()
	defer t.mu.Unlock()
	t.running = append(t.running, transfer)

	count = func(n int) {
		t.mu.Lock()
		transfer.Bytes += int64(n)
		current := *transfer
		t.mu.Unlock()
		if current.Bytes-reported >= step {
			reported = current.Bytes
			t.config.OnProgress(current)
		}
	}

	end = func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.running = slices.DeleteFunc(t.running, func(other *Transfer) bool { return other == transfer })
	}
	return count, end
}
