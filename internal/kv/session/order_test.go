package session

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// orderedMachine returns a machine whose first entry has raised it to LevelOrder.
func orderedMachine(t *testing.T) machine {
	t.Helper()
	m := freshMachine(t)
	m.result(t, 1, command.EncodeLevel(command.SupportedLevels[command.LevelOrder-1]))
	return m
}

// Under any faults, a write is not applied after a later write of its caller has succeeded. The
// caller changes between two writers, and retries some writes with their tokens.
func TestLateWritesOvertakeNothing(t *testing.T) {
	for seed := range uint64(20) {
		m := orderedMachine(t)
		bubble(t, func(t *testing.T) {
			c := newChaos(t, m, seed)
			writers := []*Writer{startWriter(t, c), startWriter(t, c)}
			writers[1].config.Abandoned = writers[0].config.Abandoned

			errsByCaller := make([][]error, 4)
			var wg sync.WaitGroup
			for caller := range errsByCaller {
				wg.Go(func() {
					r := rand.New(rand.NewPCG(seed, 2+uint64(caller)))
					for i := range 40 {
						err := writeInHaste(r, writers, fmt.Sprint(caller, i))
						errsByCaller[caller] = append(errsByCaller[caller], err)
					}
				})
			}
			wg.Wait()

			c.mu.Lock()
			defer c.mu.Unlock()
			c.deliver(len(c.late))
			for caller, results := range errsByCaller {
				var newest uint64 // of the caller's earlier writes
				for i, err := range results {
					version := c.version[fmt.Sprint(caller, i)]
					if err == nil && version <= newest {
						t.Errorf("seed %d: write %d of caller %d has version %d, and an earlier one %d",
							seed, i, caller, version, newest)
					}
					newest = max(newest, version)
				}
			}
		})
	}
}

// startWriter returns a writer that is closed when the test ends.
func startWriter(t *testing.T, r router) *Writer {
	w := newWriter(t.Context(), r, RetryPolicy{Wait: 50 * time.Millisecond})
	t.Cleanup(func() { w.Close(errStopped) })
	return w
}

// writeInHaste writes a key with a random timeout. After an unknown outcome, it may retry with the token.
func writeInHaste(r *rand.Rand, writers []*Writer, key string) error {
	w := NewWrite(ops(putOp(key, "")))
	for {
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(r.IntN(3000))*time.Millisecond)
		_, err := writers[r.IntN(len(writers))].Write(ctx, w)
		cancel()

		token := TokenOf(err)
		if token == "" || r.IntN(2) == 0 {
			return err
		}
		w = NewWrite(ops(putOp(key, "")))
		w.Token = &token
	}
}

// delayer is a router in front of a state machine. It can hold commands back, without a reply.
type delayer struct {
	t *testing.T
	m machine

	mu      sync.Mutex
	index   uint64
	holding bool
	backlog [][]byte
}

// withDelayer runs a test with a writer that has a session.
func withDelayer(t *testing.T, test func(*delayer, *Writer)) {
	m := orderedMachine(t)
	bubble(t, func(t *testing.T) {
		d := &delayer{t: t, m: m, index: 1}
		w := startWriter(t, d)
		require.NoError(t, d.put(w, "k", "initial", nil))
		test(d, w)
	})
}

func (d *delayer) leaderChanged() <-chan struct{} { return nil }

func (d *delayer) send(ctx context.Context, cmd []byte) (command.Result, error) {
	d.mu.Lock()
	if !d.holding {
		defer d.mu.Unlock()
		d.index++
		return d.m.result(d.t, d.index, slices.Clone(cmd)), nil
	}

	d.backlog = append(d.backlog, cmd)
	d.mu.Unlock()
	<-ctx.Done()
	return command.Result{}, context.Cause(ctx)
}

// hold holds back all commands while calls runs.
func (d *delayer) hold(calls func()) {
	set := func(holding bool) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.holding = holding
	}
	set(true)
	calls()
	set(false)
}

// release applies the commands that were held back.
func (d *delayer) release() {
	for _, cmd := range d.backlog {
		_, _ = d.send(d.t.Context(), cmd) // it cannot fail
	}
	d.backlog = nil
}

// put writes a key, with the token of the error retried, if any.
func (d *delayer) put(w *Writer, key, value string, retried error) error {
	write := NewWrite(ops(putOp(key, value)))
	if token := TokenOf(retried); token != "" {
		write.Token = &token
	}

	ctx, cancel := context.WithTimeout(d.t.Context(), time.Second)
	defer cancel()
	_, err := w.Write(ctx, write)
	return err
}

// putLate is put for a write that times out. It returns the error.
func (d *delayer) putLate(w *Writer, key, value string, retried error) (err error) {
	d.t.Helper()
	d.hold(func() { err = d.put(w, key, value, retried) })
	if !errors.Is(err, errs.ErrUnknownOutcome) {
		d.t.Fatalf("got %v, want ErrUnknownOutcome", err)
	}
	return err
}

// wantOnly checks that the state has only the key k, with this value.
func (d *delayer) wantOnly(want string) {
	d.t.Helper()
	value, _, err := d.m.Store().Get(putOp("k", "").Key, nil)
	if keys := len(d.m.contents(d.t)); string(value) != want || keys != 1 {
		d.t.Errorf("got %d keys, and k is %q, %v; want only k, with %q", keys, value, err, want)
	}
}

// The late retry has already passed the fence of the original write.
func TestAbandonedRetryIsFencedAndKeepsItsToken(t *testing.T) {
	withDelayer(t, func(d *delayer, w *Writer) {
		first := d.putLate(w, "k", "first", nil)

		send, sent := w.config.Send, 0
		w.config.Send = func(ctx context.Context, cmd []byte) (res command.Result, err error) {
			if sent++; sent != 2 {
				return send(ctx, cmd)
			}
			d.hold(func() { res, err = send(ctx, cmd) })
			return res, err
		}
		if err := d.put(w, "k", "first", first); !errors.Is(err, errs.ErrUnknownOutcome) {
			d.t.Fatalf("the retry: got %v, want ErrUnknownOutcome", err)
		}

		require.NoError(d.t, d.put(w, "k", "second", nil))
		d.release()
		d.wantOnly("second")

		require.NoError(d.t, d.put(w, "k", "first", first))
		d.wantOnly("first")
	})
}

func TestTokenOfAFencedWrite(t *testing.T) {
	t.Run("Resolve", func(t *testing.T) {
		withDelayer(t, func(d *delayer, w *Writer) {
			first := d.putLate(w, "k", "first", nil)
			require.NoError(d.t, d.put(w, "k", "second", nil))

			if _, err := w.Resolve(d.t.Context(), TokenOf(first)); !errors.Is(err, errs.ErrNotApplied) {
				d.t.Errorf("got %v, want ErrNotApplied", err)
			}
			if err := d.put(w, "k", "first", first); !errors.Is(err, errs.ErrRejected) {
				d.t.Errorf("a retry after Resolve: got %v, want ErrRejected", err)
			}
			d.release()
			d.wantOnly("second")
		})
	})

	t.Run("a retry without an order, as stored logs have it", func(t *testing.T) {
		withDelayer(t, func(d *delayer, w *Writer) {
			first := d.putLate(w, "k", "first", nil)
			require.NoError(d.t, d.put(w, "k", "second", nil))

			old := startWriter(d.t, d)
			old.config.Send = func(ctx context.Context, cmd []byte) (command.Result, error) {
				c, err := command.Decode(cmd)
				require.NoError(d.t, err)
				writes := [][]byte{command.EncodeWrite(c.Writes[0])}
				return d.send(ctx, command.EncodeWrites(c.Session, c.Proof, c.Seq, 0, nil, writes))
			}
			require.NoError(d.t, d.put(old, "k", "retried", first))
			d.release()
			d.wantOnly("retried")
		})
	})
}

// An outage abandons more writes than a command can list.
func TestOrderHoldsBeyondMaxAbandoned(t *testing.T) {
	withDelayer(t, func(d *delayer, w *Writer) {
		const perRound = command.MaxAbandoned * 3 / 4
		writers := make([]*Writer, 4) // each has a window of its own, which the outage fills
		for i := range writers {
			writers[i] = startWriter(d.t, d)
			writers[i].config.Abandoned = w.config.Abandoned
			require.NoError(d.t, d.put(writers[i], "k", "initial", nil))
		}

		d.hold(func() {
			for round, w := range writers {
				var wg sync.WaitGroup
				for i := range perRound {
					wg.Go(func() { _ = d.put(w, fmt.Sprint(round, i), "", nil) }) // it times out
				}
				wg.Wait()
			}
		})

		queue := w.config.Abandoned
		if got := queue.end(); got <= command.MaxAbandoned || got > command.MaxAbandoned+perRound {
			d.t.Fatalf("got %d abandoned writes, want more than %d, by at most those in flight",
				got, command.MaxAbandoned)
		}

		require.NoError(d.t, d.put(w, "k", "second", nil))
		d.release()
		d.wantOnly("second")
		if queue.end() != 0 {
			d.t.Errorf("got %d abandoned writes after the next write, want none", len(queue.writes))
		}
	})
}

// Without the session's secret or the write's token, a command fences nothing.
func TestFenceNeedsAProof(t *testing.T) {
	withDelayer(t, func(d *delayer, w *Writer) {
		_ = d.putLate(w, "k", "first", nil)
		w.config.Abandoned.writes[0].proof = command.Proof{1}
		require.NoError(d.t, d.put(w, "k", "second", nil))
		d.release()
		d.wantOnly("first")
	})
}
