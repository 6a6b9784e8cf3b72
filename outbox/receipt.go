package outbox

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

// receipt records on the local disk the last event that a cluster has acknowledged. If a [position] is
// behind it later, the cluster has lost events. The JSON is a stored format.
type receipt struct {
	Cluster string `json:"cluster"` // its ID
	Last    uint64 `json:"last"`    // sequence number of the event

	// These describe the event's part, which the spool removes once it is delivered.
	PositionKey []byte `json:"position_key"`
	First       uint64 `json:"first"`

	// KeptUntil is the time, in Unix seconds, before which the position neither expires nor is
	// removed for its age. It is 0 if that is unknown.
	KeptUntil int64 `json:"kept_until,omitempty"`
}

// noteReceipt notes that the position of the current part covers an event.
func (d *delivery) noteReceipt(ctx context.Context, last spooledEvent) {
	d.receipt = receipt{
		Cluster:     d.clusterID,
		Last:        last.number,
		PositionKey: d.part.positionKey(),
		First:       d.part.first,
	}
	if d.positionsArePermanent(ctx) {
		d.receipt.KeptUntil = time.Unix(0, last.time).Add(positionRetention).Unix()
	}
}

// positionsArePermanent reports whether the handle is known to write positions without a TTL. It asks
// the cluster once per connection, because a handle does not show its TTL.
func (d *delivery) positionsArePermanent(ctx context.Context) bool {
	if d.expiring == nil {
		if expires, err := d.positionExpires(ctx); err == nil {
			d.expiring = &expires
		}
	}
	return d.expiring != nil && !*d.expiring
}

// positionExpires reports whether the stored position of the current part has a TTL or a lease.
func (d *delivery) positionExpires(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, slowAfter/2)
	defer cancel()

	get := hook.Get[hook.TTLs[*skiff.DB, skiff.Change]]().Get
	stored, err := get(d.db.Extension(positionExtension), ctx, d.part.positionKey())
	return stored.Expiry != skiff.ExpiryNone, err
}

// noteClosedPosition clears the receipt's KeptUntil if closing the current part may have given its
// position a TTL. A later Open closes it, and can have another handle than the one that delivered.
func (d *delivery) noteClosedPosition(ctx context.Context) error {
	r := d.spool.lastReceipt()
	if r.KeptUntil == 0 || !bytes.Equal(r.PositionKey, d.part.positionKey()) {
		return nil
	}

	expires, err := d.positionExpires(ctx)
	if err != nil && !errors.Is(err, skiff.ErrNotFound) && !errors.Is(err, skiff.ErrDenied) {
		return err // the part still exists, so the next attempt asks again
	}
	if err == nil && !expires {
		return nil
	}

	r.KeptUntil = 0
	return d.spool.lowerReceipt(r, 0 /* lost */)
}

// checkReceipt counts the events of the receipt's part as lost that its position no longer covers. They
// are gone from the spool, so they cannot be sent again. p is the position of eventPart.
func (d *delivery) checkReceipt(ctx context.Context, eventPart part, p position) (err error) {
	r := d.spool.lastReceipt()
	if r.PositionKey == nil || r.Last < r.First { // no delivered event is left to lose
		return nil
	}

	if !bytes.Equal(r.PositionKey, eventPart.positionKey()) {
		p, err = readPosition(ctx, d.db, r.PositionKey)
	}
	if errors.Is(err, skiff.ErrDenied) { // an earlier Open can have had another prefix and role
		return nil
	}
	remaining := max(p.Last, r.First-1) // the last event that is not lost
	if err != nil || remaining >= r.Last {
		return err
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

func (s *spool) lastReceipt() receipt {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dropped.Receipt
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
