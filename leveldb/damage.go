package leveldb

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/repair"
)

// defaultRequestTimeout is the default of [skiff.Options.RequestTimeout].
const defaultRequestTimeout = 10 * time.Second

// damageGate holds back the active machine's failed reads and its writes after its node has hit
// corruption, until it is known whether a repair is possible. Many programs take any read error for
// a missing key, and would overwrite a value that the other replicas still have. It is safe for
// concurrent use.
//
// The gate counts failures instead of looking at the current damage. A transient I/O error can be
// gone by the time of the write that it has misled.
type damageGate struct {
	monitor repair.Monitor
	timeout time.Duration // the program's RequestTimeout; 0 means none

	checking chan struct{} // a mutex for which waiting can be canceled
	accepted atomic.Uint64 // monitor.Reports at the start, or before the last check that found no repair
}

func (m *member) newDamageGate() *damageGate {
	g := &damageGate{
		monitor:  repair.MonitorOf(m.node),
		timeout:  m.replica.options.RequestTimeout,
		checking: make(chan struct{}, 1),
	}
	g.accepted.Store(g.monitor.Reports())
	return g
}

// pass returns nil if a call may proceed: there is no new damage, or no repair is possible. It
// returns errRepairable if one is possible, and ErrNotApplied if it could not find out.
func (g *damageGate) pass(ctx context.Context) error {
	reports := g.monitor.Reports()
	if reports <= g.accepted.Load() {
		return nil
	}

	if g.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, g.timeout)
		defer cancel()
	}

	select {
	case g.checking <- struct{}{}:
		defer func() { <-g.checking }()
	case <-ctx.Done():
		return undecidedError(ctx.Err())
	}
	if reports <= g.accepted.Load() { // a concurrent call has checked
		return nil
	}

	reports = g.monitor.Reports()
	switch possible, err := g.monitor.PrepareRepair(ctx); {
	case err != nil:
		return undecidedError(cmp.Or(ctx.Err(), err))
	case possible:
		return errRepairable
	}
	g.accepted.Store(reports)
	return nil
}

func undecidedError(cause error) error {
	return fmt.Errorf("%w: this machine's replica is damaged, and calls wait until it is known whether a repair is possible: %w",
		skiff.ErrNotApplied, cause)
}

// needsRepair reports whether the node is damaged, and a restart is known to repair it.
func (m *member) needsRepair(ctx context.Context) bool {
	if m.node.Stats().Damage == "" {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, cmp.Or(m.replica.options.RequestTimeout, defaultRequestTimeout))
	defer cancel()
	possible, err := repair.MonitorOf(m.node).PrepareRepair(ctx)
	return possible && err == nil
}
