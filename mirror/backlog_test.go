package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
)

// keepWriting writes to the target continuously, until stop is called.
func (p *pair) keepWriting() (stop func()) {
	ctx, cancel := context.WithCancel(p.ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			if err := p.target.WithContext(ctx).Put([]byte("other"), nil, nil); err != nil && ctx.Err() == nil {
				p.t.Error(err)
			}
		}
	}()
	return func() { cancel(); <-ended }
}

// A backlog is sent as background writes, and live changes are not.
func TestOnlyBacklogIsLowPriority(t *testing.T) {
	testmode.OnlyFull(t)
	run(t, 1, func(p *pair) {
		const write = 10 * time.Millisecond
		p.to.SlowDisk(0, write)
		o := mirror.Options{Prefix: []byte("k")}
		require.NoError(t, p.once(o))

		catchUp := func() time.Duration {
			for i := range 10 {
				require.NoError(t, p.source.Put(fmt.Append(nil, "k", i), payload.Incompressible(1<<20), nil))
			}
			begun := time.Now()
			require.NoError(t, p.once(o))
			return time.Since(begun)
		}

		alone := catchUp()
		defer p.keepWriting()()
		if d := catchUp(); d < 10*5*write {
			t.Errorf("the backlog took %v beside other writes and %v alone, want it throttled", d, alone)
		}

		stop := p.start(o)
		const changes = 20
		begun, made := time.Now(), 0
		for commit, err := range p.target.Watch(p.ctx, util.BytesPrefix([]byte("k")), skiff.ProgressEvery(0)) {
			require.NoError(t, err)
			if made > 0 && len(commit.Changes) == 0 {
				continue
			}
			if made == changes {
				break
			}
			p.put(p.source, "k", fmt.Sprint(made)) // after the previous change has arrived
			made++
		}

		if d := time.Since(begun); d > changes*4*write {
			t.Errorf("%d live changes are copied in %v, want no throttling", changes, d)
		}

		if err := stop(); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
	})
}
