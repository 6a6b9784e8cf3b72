package server

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// connect returns a function that sends one client's requests, and the state of the client's
// connection.
func connect(t *testing.T, db Database) (ask func(method byte, payload []byte) ([]byte, error), session rpc.Session) {
	t.Helper()
	config, session, _ := accept(t, db)
	return func(method byte, payload []byte) ([]byte, error) {
		reply, err := config.Handler(t.Context(), method, protocol.WithDeadline(t.Context(), payload))
		if err == nil {
			config.Sent(method, slices.Clone(reply)) // the caller uses the reply
		}
		return reply, protocol.DecodeError(err)
	}, session
}

// accept returns the handlers for one client. running counts the requests that a stopping node
// would wait for.
func accept(t *testing.T, db Database) (config wire.Config, session rpc.Session, running *atomic.Int32) {
	running = new(atomic.Int32)
	s := New(Node{
		Address:     "node",
		Logger:      slog.New(slog.DiscardHandler),
		Memory:      64 << 20,
		ViewTimeout: time.Hour,
		WaitTimeout: time.Minute,
		Begin: func(ctx context.Context, _ bool) (context.Context, func(), error) {
			running.Add(1)
			return ctx, func() { running.Add(-1) }, nil
		},
		Database: func(access.Caller) Database { return db },
	})
	config, session = s.Accept(rpc.ClientInfo{})
	t.Cleanup(session.Close)
	return config, session, running
}

// fake is a Database with one view, one watch, and an Answer that panics.
type fake struct {
	Database
	watch   *fakeWatch
	opening func() // called by View, unless it is nil
}

func (f fake) View(context.Context, byte) (database.View, error) {
	if f.opening != nil {
		f.opening()
	}
	return fakeView{}, nil
}

func (f fake) Watch(protocol.WatchRequest) database.Watch         { return f.watch }
func (fake) Answer(context.Context, byte, []byte) ([]byte, error) { panic("a bug") }

type fakeView struct{ database.View }

func (fakeView) Version() (uint64, error) { return 7, nil }
func (fakeView) Release()                 {}

func TestPanicIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ask, session := connect(t, fake{})
		if _, err := ask(protocol.MethodStats, nil); err == nil || !strings.Contains(err.Error(), "node: internal error: a bug") {
			t.Errorf("the client gets %v, want 'node: internal error: a bug'", err)
		}
		time.Sleep(time.Minute)
		if idle := session.Idle(); idle != time.Minute {
			t.Errorf("the connection is idle for %v, want 1m: the request has not ended", idle)
		}
	})
}

// Closing an idle connection would close its views.
func TestConnectionWithViewIsInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ask, session := connect(t, fake{})
		id := binary.BigEndian.AppendUint64(nil, 1)
		version, err := ask(protocol.MethodOpenView, append(slices.Clone(id), 0))
		if err != nil || binary.BigEndian.Uint64(version) != 7 {
			t.Fatalf("got the version %x, %v, want 7", version, err)
		}
		time.Sleep(time.Minute)
		if idle := session.Idle(); idle != 0 {
			t.Errorf("with a view it is idle for %v, want 0", idle)
		}
		_, err = ask(protocol.MethodCloseView, id)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		if idle := session.Idle(); idle != time.Minute {
			t.Errorf("without a view it is idle for %v, want 1m", idle)
		}
	})
}

// If the node stops while a client opens a view or a watch, the error makes the client fail over.
func TestOpenWhileNodeStops(t *testing.T) {
	watch, err := msgpack.Marshal(&protocol.WatchRequest{ID: 1, Ranges: make([]util.Range, 1), Begin: true})
	require.NoError(t, err)
	for _, test := range []struct {
		what    string
		method  byte
		payload []byte
	}{
		{"a view", protocol.MethodOpenView, make([]byte, 9)},
		{"a watch", protocol.MethodWatch, watch},
	} {
		ctx, cancel := context.WithCancelCause(t.Context())
		stop := func() { cancel(errs.ErrNotRunning) }
		config, _, running := accept(t, fake{watch: &fakeWatch{opening: stop}, opening: stop})
		_, err := config.Handler(ctx, test.method, protocol.WithDeadline(ctx, test.payload))
		if !protocol.RetryElsewhere(err) || running.Load() != 0 {
			t.Errorf("%s: the client gets %v, and %d requests have not ended; want an error to retry elsewhere, and 0",
				test.what, err, running.Load())
		}
	}
}

// The errors for too many views and watches decide whether a client fails over. Released clients
// rely on them.
func TestErrorsAtTheLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // with a real clock, an idle watch could be evicted
		ask, _ := connect(t, fake{watch: &fakeWatch{}})
		openView := func(id uint64) error {
			_, err := ask(protocol.MethodOpenView, append(binary.BigEndian.AppendUint64(nil, id), 0))
			return err
		}
		openWatch := func(id uint64, begin bool) error {
			payload, err := msgpack.Marshal(&protocol.WatchRequest{ID: id, Ranges: make([]util.Range, 1), Begin: begin})
			require.NoError(t, err)
			_, err = ask(protocol.MethodWatch, payload)
			return err
		}

		for id := range uint64(protocol.MaxViews) {
			require.NoError(t, openView(id))
		}
		if err := openView(protocol.MaxViews); !errors.Is(err, errs.ErrRejected) || !errors.Is(err, errs.ErrViewLost) {
			t.Errorf("a view: got %v, want ErrRejected and ErrViewLost", err)
		}

		for id := range uint64(protocol.MaxWatches) {
			require.NoError(t, openWatch(id, true))
		}
		for begin, want := range map[bool]error{true: errs.ErrRejected, false: errs.ErrNotRunning} {
			if err := openWatch(protocol.MaxWatches, begin); !errors.Is(err, want) || errors.Is(err, errs.ErrViewLost) {
				t.Errorf("a watch with Begin = %t: got %v, want only %v", begin, err, want)
			}
		}
	})
}

// fakeWatch has a commit for each index. Gather returns two.
type fakeWatch struct {
	database.Watch
	opening func() // called by Begin, unless it is nil
	at      uint64 // index of the last commit returned
	fails   error  // returned by the next Gather
	rewinds int
}

func (w *fakeWatch) Begin(_ context.Context, after feed.Position, _ bool) (feed.Position, error) {
	if w.opening != nil {
		w.opening()
	}
	w.at = after.Index
	return after, nil
}

func (w *fakeWatch) Next(context.Context) (feed.Commit, bool, error) {
	w.at++
	return feed.Commit{Index: w.at, Changes: make([]feed.Change, 1)}, false, nil
}

func (w *fakeWatch) Gather(ctx context.Context, first feed.Commit) ([]feed.Commit, error) {
	second, _, _ := w.Next(ctx)
	err := w.fails
	w.fails = nil
	return []feed.Commit{first, second}, err
}

func (w *fakeWatch) Rewind(after uint64) error {
	w.at = after
	w.rewinds++
	return nil
}

func (w *fakeWatch) Close() {}

// A client receives every commit, even if a reply is lost or a request fails.
func TestWatchResumesAtClientPosition(t *testing.T) {
	w := &fakeWatch{}
	ask, _ := connect(t, fake{watch: w})
	failure := errors.New("no room")

	for i, test := range []struct {
		after   uint64
		fails   error
		want    []uint64
		rewinds int // cumulative; needless rewinds would read everything twice
	}{
		{after: 0, want: []uint64{1, 2}},
		{after: 2, want: []uint64{3, 4}},
		{after: 2, want: []uint64{3, 4}, rewinds: 1}, // the reply was lost
		{after: 4, fails: failure, rewinds: 1},
		{after: 4, want: []uint64{5, 6}, rewinds: 2},
		{after: 6, want: []uint64{7, 8}, rewinds: 2},
	} {
		w.fails = test.fails
		request, err := msgpack.Marshal(&protocol.WatchRequest{ID: 1, Ranges: make([]util.Range, 1), After: test.after})
		require.NoError(t, err)
		data, err := ask(protocol.MethodWatch, request)
		var reply protocol.WatchReply
		if err == nil {
			require.NoError(t, msgpackutil.Unmarshal(data, &reply))
		}

		var got []uint64
		for _, c := range reply.Commits {
			got = append(got, c.Index)
		}
		if fmt.Sprint(err) != fmt.Sprint(test.fails) || !slices.Equal(got, test.want) || w.rewinds != test.rewinds {
			t.Errorf("request %d after %d: commits %d, %d rewinds, %v; want %d, %d, %v",
				i, test.after, got, w.rewinds, err, test.want, test.rewinds, test.fails)
		}
	}
}

// A watch with large ranges is charged more. If the quota is used up, a new watch is rejected, but
// a watch that has failed over to this node is told to try another node.
func TestWatchQuota(t *testing.T) {
	ask, _ := connect(t, fake{watch: &fakeWatch{}})
	large := []util.Range{{Start: make([]byte, 1<<20)}}
	begin := func(id uint64, begin bool) error {
		request, err := msgpack.Marshal(&protocol.WatchRequest{ID: id, Ranges: large, Begin: begin})
		require.NoError(t, err)
		_, err = ask(protocol.MethodWatch, request)
		return err
	}
	id, err := uint64(0), error(nil)
	for ; err == nil && id < protocol.MaxWatches; id++ {
		err = begin(id, true)
	}
	// Each watch costs 257 of the connection's 1,024 units (maxWatchUnits), so three fit.
	if id != 4 || !errors.Is(err, errs.ErrRejected) {
		t.Errorf("with 1 MiB of ranges in each watch: got %v at watch %d, want ErrRejected at watch 4", err, id)
	}
	if err := begin(id, false); !protocol.RetryElsewhere(err) {
		t.Errorf("a watch that continues here: got %v, want an error to retry elsewhere", err)
	}
}
