package session

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// table is a fake Table that only opens and closes sessions.
type table struct {
	mu       sync.Mutex
	applied  uint64
	sessions *command.Sessions
}

func (t *table) Applied() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.applied
}

func (t *table) CloseIdleCommands(index uint64, keep, most int) [][]byte {
	return t.sessions.CloseIdleCommands(index, keep, most)
}

func (t *table) apply(_ context.Context, cmd []byte) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.applied++
	c, err := command.Decode(cmd)
	if err == nil && c.Kind == command.KindEnd {
		t.sessions.Remove(c.Session)
	} else {
		t.sessions.Add(t.applied, &command.Session{LastIndex: t.applied, Secret: c.Proof})
	}
	return err
}

// Leaked sessions fill part of a table with a capacity of 1,000. The leader expires the oldest
// sessions, as long as the table is too full and they have been idle for long enough.
func TestIdleSessionsExpire(t *testing.T) {
	const capacity = 1000
	for _, test := range []struct {
		name         string
		older, newer int           // number of sessions in each of two batches
		apart        time.Duration // time between the two batches
		silent       time.Duration // idle time after the second batch
		left         int
	}{
		{"enough capacity", 400, 100, time.Hour, time.Hour, 500},
		{"over half full, idle for nine minutes", 600, 0, 0, 9 * time.Minute, 600},
		{"over half full, idle for ten minutes", 600, 0, 0, 10*time.Minute + 2*time.Second, 500},
		{"over half full, few sessions idle", 50, 600, 11 * time.Minute, time.Second, 600},
		{"nine tenths, for half a minute", 1000, 0, 0, 30 * time.Second, 1000},
		{"nine tenths, for a minute", 1000, 0, 0, time.Minute + 2*time.Second, 900},
		{"nine tenths, few sessions idle", 50, 940, time.Minute, 10 * time.Second, 940},
		{"nine tenths, for ten minutes", 1000, 0, 0, 11 * time.Minute, 500},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				sessions := &table{sessions: command.NewSessions(nil)}
				go ExpireIdle(ctx, sessions, capacity, sessions.apply)
				for i := range test.older + test.newer {
					if i == test.older {
						time.Sleep(test.apart)
					}
					require.NoError(t, sessions.apply(ctx, command.EncodeRegister(command.Proof{1})))
				}

				synctest.Sleep(test.silent)
				if left := sessions.sessions.Len(); left != test.left {
					t.Errorf("%d sessions are left, want %d", left, test.left)
				}
				if id, _, _ := sessions.sessions.Oldest(); id != uint64(test.older+test.newer-test.left+1) {
					t.Errorf("the oldest one left is %d, want %d", id, test.older+test.newer-test.left+1)
				}
			})
		})
	}
}

// A new leader counts idle time only from its election. It keeps expiring sessions after a proposal
// has failed.
func TestIdleTimeCountsFromElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sessions := &table{sessions: command.NewSessions(nil)}
		for range 1000 {
			require.NoError(t, sessions.apply(t.Context(), command.EncodeRegister(command.Proof{1})))
		}
		time.Sleep(time.Hour)

		var tries []time.Duration
		elected := time.Now()
		go ExpireIdle(t.Context(), sessions, 1000, func(ctx context.Context, end []byte) error {
			sessions.mu.Lock()
			tries = append(tries, time.Since(elected))
			first := len(tries) <= maxExpireBatch
			sessions.mu.Unlock()
			if first {
				return errNotLeader
			}
			return sessions.apply(ctx, end)
		})
		synctest.Sleep(2 * time.Minute)

		if earliest := slices.Min(tries); earliest < shortIdle {
			t.Errorf("the first session was ended after %v, want at least %v", earliest, shortIdle)
		}
		if left := sessions.sessions.Len(); left != 900 { // shortIdle applies above 90% of the capacity
			t.Errorf("%d sessions are left, want 900", left)
		}
	})
}
