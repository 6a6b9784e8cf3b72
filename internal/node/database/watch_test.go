package database

import (
	"errors"
	"testing"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/lifecycle"
)

// A stopping node refuses operations before it cancels its context. An idle watch then gets the
// error, so that a client fails over without a stale progress notification.
func TestProgressWhileNodeStops(t *testing.T) {
	life := lifecycle.New(nil, nil)
	life.Change(lifecycle.Created, lifecycle.Stopping)
	h := &Handle{Database: &Database{config: Config{Life: life}}}
	_, stale, err := h.Watch(protocol.WatchRequest{}).Next(t.Context())
	if stale || !errors.Is(err, errs.ErrNotRunning) {
		t.Errorf("got stale = %t and %v, want ErrNotRunning", stale, err)
	}
}
