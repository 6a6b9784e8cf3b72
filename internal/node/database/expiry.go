package database

import (
	"context"

	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/storage"
)

// GetExpiring is like [Handle.Get], and also returns the key's expiry.
func (h *Handle) GetExpiring(
	ctx context.Context, consistency byte, key []byte,
) (value []byte, version uint64, expiry int64, err error) {
	begun := h.Counters.now()
	var readErr error
	read := func() { value, version, expiry, readErr = h.GetApplied(key) }
	if err = h.readWhenCurrent(ctx, consistency, read); err == nil {
		err = readErr
	}

	h.Counters.Read(ctx, begun, consistency, err)
	if err != nil {
		return nil, 0, 0, err
	}
	return value, version, expiry, nil
}

// GetApplied is GetExpiring without the wait and the metrics. The caller must call Await before, and
// CountRead afterwards.
func (h *Handle) GetApplied(key []byte) (value []byte, version uint64, expiry int64, err error) {
	var header storage.Header
	err = h.State.ReadAs(h.caller, access.Key(access.Read, key), func(s *storage.Store) (err error) {
		value, header, err = s.GetWithHeader(key, nil)
		return err
	})
	if err != nil {
		return nil, 0, 0, h.translateError(err)
	}
	return value, header.Version, header.Expiry, nil
}
