package outbox

import (
	"context"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/ttlhook"
)

// receipt records on the local disk the last event that a cluster has acknowledged. If a [position] is
// behind it later, the cluster has lost events. The JSON is a stored format.
type receipt struct {
	Cluster string `json:"cluster"` // its ID
	Last    uint64 `json:"last"`    // sequence number of the event
	// KeptUntil is the time, in Unix seconds, before which the position neither expires nor is
	// removed for its age. It is 0 if that is unknown.
	KeptUntil int64 `json:"kept_until,omitempty"`
}

// noteReceipt notes that the position of the current part covers an event.
func (d *delivery) noteReceipt(ctx context.Context, last spooledEvent) {
	d.receipt = receipt{Cluster: d.clusterID, Last: last.number}
	if d.positionsArePermanent(ctx) {
		d.receipt.KeptUntil = time.Unix(0, last.time).Add(positionRetention).Unix()
	}
}

// positionsArePermanent reports whether the handle is known to write positions without a TTL. It asks
// the cluster once per connection, because a handle does not show its TTL.
func (d *delivery) positionsArePermanent(ctx context.Context) bool {
	if d.expiring == nil {
		ctx, cancel := context.WithTimeout(ctx, slowAfter/2)
		defer cancel()
		get := ttlhook.Get[*skiff.DB, skiff.Change]().Get
		if stored, err := get(d.db.Extension(positionExtension), ctx, d.part.positionKey()); err == nil {
			d.expiring = new(stored.Expiry != skiff.ExpiryNone)
		}
	}
	return d.expiring != nil && !*d.expiring
}

// checkReceipt counts the events of a part as lost that were delivered, but that its position no longer
// covers. They are gone from the spool, so they cannot be sent again.
func (d *delivery) checkReceipt(eventPart part, p *position) error {
	r, receiptPart := d.spool.lastReceipt()
	remaining := max(p.Last, eventPart.first-1) // the last event that is not lost
	if receiptPart != eventPart || remaining >= r.Last {
		return nil
	}

	// A missing position proves no loss if it may have expired, or was in an unrelated cluster.
	lost := int64(r.Last - remaining)
	sameData := r.Cluster == d.clusterID || slices.Contains(d.recoveredFrom, r.Cluster)
	if !p.exists() && (!sameData || time.Now().Unix() >= r.KeptUntil) {
		lost = 0
	}

	d.sentKeys[string(p.Key)] = true // an earlier position is not a clone's; see isCloned
	r.Cluster, r.Last = d.clusterID, remaining
	if err := d.spool.lowerReceipt(r, lost); err != nil {
		return err
	}
	if lost > 0 {
		d.options.Logger.Error("delivered events are lost: the cluster was recovered, restored or rolled back",
			"outbox", d.spool.dir, "events", lost)
	}
	return nil
}

// lastReceipt returns the latest receipt, and the part of its event.
func (s *spool) lastReceipt() (receipt, part) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, _ := s.partAt(s.dropped.Receipt.Last)
	return s.dropped.Receipt, p
}

// lowerReceipt replaces the receipt, and counts events as lost. It is atomic, so they count once.
func (s *spool) lowerReceipt(r receipt, lost int64) error {
	return s.withDB(func(db *leveldb.DB) error {
		s.mu.Lock()
		dropped := s.dropped
		s.mu.Unlock()

		dropped.Receipt = r
		dropped.Lost += lost
		if err := db.Put(droppedKey, encodeCounters(dropped), &opt.WriteOptions{Sync: true}); err != nil {
			return err
		}

		s.mu.Lock()
		defer s.mu.Unlock()
		s.dropped = dropped
		return nil
	})
}
