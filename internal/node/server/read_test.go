package server

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// leaderless is a Database that serves only stale reads. It has the key "k".
type leaderless struct {
	Database
	counted *int
}

func (leaderless) Await(ctx context.Context, consistency byte) error {
	if consistency == protocol.MaxConsistency {
		return nil
	}
	<-ctx.Done()
	return ctx.Err()
}

func (leaderless) GetApplied(key []byte) ([]byte, uint64, int64, error) {
	if string(key) != "k" {
		return nil, 0, 0, leveldb.ErrNotFound
	}
	return []byte("v"), 1, 0, nil
}

func (l leaderless) CountRead(context.Context, time.Time, byte, error) { *l.counted++ }

// The gets of a batch do not delay each other. Stale reads are answered without a leader. The other
// reads are passed to the single-request handler before their deadline.
func TestBatchedGets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		counted := 0
		config, session, running := accept(t, leaderless{counted: &counted})
		get := func(consistency byte, key string) []byte {
			return append([]byte{0, 0, 4000 >> 8, 4000 & 255, consistency}, key...) // within 4 s
		}

		begun := time.Now()
		answers := map[int]error{}
		config.Batch(t.Context(), [][]byte{
			get(0, "k"), get(2, "k"), get(2, "missing"), {}, get(7, "k"),
		}, func(i int, reply []byte, err error) {
			if time.Since(begun) > 0 {
				t.Errorf("answer %d took %v, want it at once", i, time.Since(begun))
			}
			if running.Load() != 0 {
				t.Error("the node could not stop while a client does not read its reply")
			}

			answers[i] = protocol.DecodeError(err)
			if err == nil {
				if value, version, err := protocol.DecodeVersioned(reply, nil); string(value) != "v" || version != 1 || err != nil {
					t.Errorf(`answer %d is %q at version %d, %v, want "v" at version 1`, i, value, version, err)
				}
				config.Sent(protocol.MethodGet, reply)
			}
		})

		if stale, ok := answers[1]; !ok || stale != nil {
			t.Errorf("the stale read of an existing key: got %v, answered: %v; want success", stale, ok)
		}
		if !errors.Is(answers[2], leveldb.ErrNotFound) {
			t.Errorf("the stale read of a missing key: got %v, want ErrNotFound", answers[2])
		}
		if len(answers) != 2 || counted != 2 { // the two stale reads
			t.Errorf("got the answers %v and %d counted reads, want 2 of each", answers, counted)
		}
		if waited := time.Since(begun); waited != time.Second {
			t.Errorf("the batch returned after %v, want 1s: each read may need the rest of its time", waited)
		}

		time.Sleep(time.Minute)
		if idle := session.Idle(); idle != time.Minute {
			t.Errorf("the connection is idle for %v, want 1m: a request has not ended", idle)
		}
	})
}

// A single get that needs a leader is passed to the single-request handler at once.
func TestBatchOfOneGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		counted := 0
		config, _, _ := accept(t, leaderless{counted: &counted})
		for consistency := range byte(protocol.MaxConsistency + 1) {
			begun, answers := time.Now(), 0
			config.Batch(t.Context(), [][]byte{{0, 0, 0, 0, consistency, 'k'}}, func(_ int, reply []byte, _ error) {
				answers++
				config.Sent(protocol.MethodGet, reply)
			})
			if now := time.Since(begun) == 0; !now || (answers == 1) != (consistency == protocol.StaleReads) {
				t.Errorf("consistency %d: %d answers after %v, want an immediate return, with 1 answer only for a stale read",
					consistency, answers, time.Since(begun))
			}
		}
	})
}
