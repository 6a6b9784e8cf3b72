package mirror_test

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// The promoting process dies after each of its requests, and the target loses its leader. A key of the
// copy cannot lose its TTL by omission meanwhile, and the next promotion finishes.
func TestCrashAtEachStepOfPromotion(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)

	const delay = time.Millisecond // of each message, so a request takes twice that at least
	for after, finished := delay, false; !finished && !t.Failed(); after += 2 * delay {
		t.Run(after.String(), func(t *testing.T) {
			runSerially(t, 1, func(p *pair) {
				p.put(p.source, "permanent", "v")
				p.put(p.leased(), "leased", "v")
				p.put(p.source.WithTTL(2*time.Second), "overdue", "v")
				p.put(p.source.WithTTL(100*time.Second), "long", "kept")
				require.NoError(p.t, p.once(mirror.Options{}))
				p.from.Kill(0)
				time.Sleep(3 * time.Second)
				p.to.SetLinks(skifftest.Link{Delay: delay})

				ctx, cancel := context.WithTimeout(p.ctx, after)
				defer cancel()
				finished = mirror.Promote(ctx, mirror.Cluster(p.target), nil, false) == nil
				p.to.Kill(0)
				p.to.Restart(0)

				b := new(leveldb.Batch)
				b.Put([]byte("long"), []byte("rewritten"))
				_, err := p.target.WriteIf(p.ctx, b, skiff.IfValue([]byte("long"), []byte("kept")))
				if !errors.Is(err, skiff.ErrReadOnly) && !errors.Is(err, skiff.ErrTTLUnspecified) {
					p.t.Fatalf("a compare-and-swap: got %v, want ErrReadOnly or ErrTTLUnspecified", err)
				}

				p.promote("")
				time.Sleep(80 * time.Second) // the first promotion may have left keys to a lease of a minute
				p.wantTarget(map[string]string{"permanent": "v", "long": "kept"})
				time.Sleep(45 * time.Second)
				p.wantTarget(map[string]string{"permanent": "v"})
			})
		})
	}
}

// A follower applies the whole promotion in one go, and the others entry by entry.
func TestPromotionIsTheSameOnAllNodes(t *testing.T) {
	run(t, 3, func(p *pair) {
		late := (p.to.WaitLeader() + 1) % 3
		p.to.Kill(late)

		p.putEachKind()
		require.NoError(p.t, p.once(mirror.Options{}))
		p.put(p.source.KeepTTL(), "long", "again")
		require.NoError(p.t, p.once(mirror.Options{}))
		p.promote("")
		p.put(p.target.KeepTTL(), "short", "kept")

		p.to.Restart(late)
		p.to.WantSame()
	})
}

// Version 0.19.0 promotes a copy without releasing its keys, and drops the record's newer fields.
func TestPromotionAfterThatOfAnOlderVersion(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source.WithTTL(time.Minute), "session", "v")
		require.NoError(p.t, p.once(mirror.Options{}))

		records := p.target.Extension("mirror")
		record, err := records.Get(nil, nil)
		require.NoError(p.t, err)
		record = bytes.Replace(record, []byte(`"Expiries":"some",`), nil, 1)
		record = bytes.Replace(record, []byte(`"Promoted":false`), []byte(`"Promoted":true`), 1)
		require.NoError(p.t, records.Put(nil, record, nil))
		require.NoError(p.t, p.target.Owners().Delete(nil, nil))

		p.promote("")
		time.Sleep(2 * time.Minute)
		p.wantTarget(map[string]string{})
	})
}

// In a cluster, no watch would show that a key has become permanent. A mirror of the promoted copy
// would keep the deadline, and its own promotion would delete a live key.
func TestClusterIsNotPromotedAsPermanent(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source.WithTTL(time.Minute), "k", "v")
		require.NoError(p.t, p.once(mirror.Options{}))

		_, err := mirror.PromoteWith(p.ctx, mirror.Cluster(p.target), nil, mirror.PromoteOptions{Permanent: true})
		if !errors.Is(err, errors.ErrUnsupported) {
			p.t.Errorf("got %v, want errors.ErrUnsupported", err)
		}
		if err := p.target.Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrReadOnly) {
			p.t.Errorf("a write to the copy: got %v, want ErrReadOnly", err)
		}
	})
}

// Merge has kept a key whose lease is alive in the target. The promotion neither deletes nor counts it.
func TestPromotionLeavesTheTargetsOwnLease(t *testing.T) {
	run(t, 1, func(p *pair) {
		lease, err := p.target.Leases().Grant(p.ctx, time.Hour)
		require.NoError(p.t, err)
		p.put(p.target.Leases().DB(lease.ID), "own", "v")
		p.put(p.leased(), "copied", "v")
		require.NoError(p.t, p.once(mirror.Options{OnDifference: mirror.Merge}))

		p.wantPromotion(mirror.Cluster(p.target), mirror.PromoteOptions{}, mirror.Promotion{Deleted: 1})
		p.wantTarget(map[string]string{"own": "v"})
	})
}
