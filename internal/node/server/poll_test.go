package server

import (
	"context"
	"encoding/binary"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/syndtr/goleveldb/leveldb/util"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/budget"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// scripted is a Database whose watches call gather with their ID.
type scripted struct {
	Database
	gather func(ctx context.Context, id uint64) []feed.Commit
}

type scriptedWatch struct {
	fakeWatch
	gather func(context.Context) []feed.Commit
}

func (s scripted) Watch(r protocol.WatchRequest) database.Watch {
	return &scriptedWatch{gather: func(ctx context.Context) []feed.Commit { return s.gather(ctx, r.ID) }}
}

func (w *scriptedWatch) Gather(ctx context.Context, _ feed.Commit) ([]feed.Commit, error) {
	return w.gather(ctx), nil
}

// commitOf returns a commit with a value of the given size that differs for each ID.
func commitOf(id uint64, size int) []feed.Commit {
	return []feed.Commit{{Index: 1, Changes: []feed.Change{{Value: binary.AppendUvarint(make([]byte, size), id)}}}}
}

// openWatches opens the watches 0 to n-1, and returns a function that sends a PollRequest.
func openWatches(t *testing.T, db Database, n uint64) (poll func(ids ...uint64) (reply protocol.PollReply, size int)) {
	ask, _ := connect(t, db)
	for id := range n {
		request, err := msgpack.Marshal(&protocol.WatchRequest{ID: id, Ranges: make([]util.Range, 1), Begin: true})
		require.NoError(t, err)
		_, err = ask(protocol.MethodWatch, request)
		require.NoError(t, err)
	}
	return func(ids ...uint64) (reply protocol.PollReply, size int) {
		request, err := msgpack.Marshal(&protocol.PollRequest{IDs: ids, After: make([]uint64, len(ids))})
		require.NoError(t, err)
		data, err := ask(protocol.MethodPoll, request)
		require.NoError(t, err)
		require.NoError(t, msgpackutil.Unmarshal(data, &reply))
		return reply, len(data)
	}
}

// A watch that hangs in the log, panics, has a large result or is unknown does not affect others.
func TestPollIsolatesWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hangs, panics, large, small, unknown = 0, 1, 2, 3, 4
		poll := openWatches(t, scripted{gather: func(ctx context.Context, id uint64) []feed.Commit {
			switch id {
			case hangs:
				<-ctx.Done()
			case panics:
				panic("a bug")
			case large:
				return commitOf(id, smallReply)
			}
			return commitOf(id, 1)
		}}, unknown)
		var shared, separate []uint64
		for ids := []uint64{hangs, panics, large, small, unknown}; len(shared)+len(separate) < 4; ids = nil {
			reply, _ := poll(ids...)
			separate = append(separate, reply.Separate...)
			for _, r := range reply.Results {
				shared = append(shared, r.IDs...)
			}
		}
		slices.Sort(separate)
		if !slices.Equal(shared, []uint64{small}) || !slices.Equal(separate, []uint64{panics, large, unknown}) {
			t.Errorf("results for %v, and separate requests for %v, want %v and %v",
				shared, separate, []uint64{small}, []uint64{panics, large, unknown})
		}
	})
}

// Replies stay within the budget for small messages, and each resumption yields one result.
func TestPollRepliesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		poll := openWatches(t, scripted{gather: func(_ context.Context, id uint64) []feed.Commit {
			return commitOf(id, 3800)
		}}, protocol.MaxWatches)
		var all, got []uint64
		for id := range uint64(protocol.MaxWatches) {
			all = append(all, id)
		}

		for ids := all; len(got) < len(all); ids = nil {
			reply, size := poll(ids...)
			if size > budget.Small || len(reply.Separate) > 0 {
				t.Fatalf("a reply of %d bytes, with separate requests for %v, want at most %d bytes and no separate requests",
					size, reply.Separate, budget.Small)
			}
			for _, r := range reply.Results {
				got = append(got, r.IDs...)
			}
			synctest.Wait()
		}

		slices.Sort(got)
		if !slices.Equal(got, all) {
			t.Errorf("results for %v, want one for each of the %d watches", got, len(all))
		}
	})
}
