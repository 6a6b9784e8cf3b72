package main

import (
	"context"
	"errors"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

func init() { generators["expiry"] = writeExpiries }

// writeExpiries writes keys whose headers name a lease, through each kind of instruction. The log
// also has a write that was rejected because it did not choose.
func writeExpiries(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	db := node.DB()
	lease, err := db.Leases().Grant(ctx, leaseTTL)
	if err != nil {
		return err
	}

	err = errors.Join(
		put(db.Leases().DB(lease.ID), "leased", "v"),
		put(db.WithTTL(leaseTTL), "confirmed", "v"),
		put(db.WithTTL(leaseTTL), "kept", "v"),
		put(db.KeepTTL(), "kept", "new"))
	deadline, expiryErr := db.Expiry(ctx, []byte("kept"))
	if err := errors.Join(err, expiryErr); err != nil {
		return err
	}
	s.facts["lease"], s.facts["deadline"] = lease.ID, deadline

	confirmed, copied := []byte("confirmed"), []byte("copied")
	var b leveldb.Batch
	b.Put(confirmed, []byte("new"))
	b.Put(copied, []byte("v"))
	if _, err := db.WriteIf(ctx, &b, skiff.IfPresent(confirmed)); !errors.Is(err, skiff.ErrTTLUnspecified) {
		return errors.Join(errors.New("a write without a choice was not refused"), err)
	}
	_, err = db.WithoutTTL().WriteIf(ctx, &b, skiff.IfPresent(confirmed), skiff.SetExpiry(copied, deadline))
	return err
}
