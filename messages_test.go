package skiff

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/rangehash"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/diskspace"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// fill sets all fields in v to non-zero values.
func fill(v reflect.Value) {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("text")
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(7)
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(7)
	case reflect.Float64:
		v.SetFloat(0.5)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i))
		}
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key)
		fill(value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				fill(v.Field(i))
			}
		}
	}
}

// Nodes and clients of different versions exchange these messages. Fields may be added: earlier
// versions ignore them, and do not send them. Fields must not be removed or change their types.
func TestMessagesStayCompatible(t *testing.T) {
	var encodings []golden.Encoding
	// The labels are the names in the golden file. They stay when a type or package is renamed.
	for label, message := range map[string]any{
		"membership.Hello":        new(membership.Hello),
		"membership.Process":      new(membership.Process),
		"membership.Status":       new(membership.Status),
		"storage.Position":        new(storage.Position),
		"membership.Change":       new(membership.Change),
		"skiff.status":            new(status),
		"protocol.ClusterView":    new(protocol.ClusterView),
		"protocol.ScanRequest":    new(protocol.ScanRequest),
		"protocol.ScanReply":      new(protocol.ScanReply),
		"skiff.Checksum":          new(Checksum),
		"[]skiff.MemberStatus":    new([]MemberStatus),
		"leveldb.DBStats":         new(leveldb.DBStats),
		"protocol.HistoryRequest": new(protocol.HistoryRequest),
		"protocol.HistoryReply":   new(protocol.HistoryReply),
		"protocol.WatchRequest":   new(protocol.WatchRequest),
		"protocol.WatchReply":     new(protocol.WatchReply),
		"protocol.PollRequest":    new(protocol.PollRequest),
		"protocol.PollReply":      new(protocol.PollReply),
		"protocol.Proposal":       new(protocol.Proposal),
		"lease.Request":           new(lease.Request),
		"lease.Reply":             new(lease.Reply),
		"protocol.HashRequest":    new(protocol.HashRequest),
		"rangehash.Hash":          new(rangehash.Hash),
		"session.Limits":          new(session.Limits),
		"reach.Request":           new(commitlevel.Request),
		"reach.Reply":             new(commitlevel.Reply),
		"diskspace.Report":        new(diskspace.Report),
	} {
		fill(reflect.ValueOf(message).Elem())
		encoded, err := msgpack.Marshal(message)
		if err != nil {
			t.Fatalf("%T: %v", message, err)
		}
		encodings = append(encodings, golden.Encoding{Name: label, Bytes: encoded})
	}

	golden.CompareFunc(t, "internal/testing/clustertest/released/testdata/messages.golden", encodings, func(old, current []byte) error {
		var before, now any
		if err := msgpack.Unmarshal(old, &before); err != nil {
			return err
		}
		if err := msgpack.Unmarshal(current, &now); err != nil {
			return err
		}
		return lacks(now, before, "")
	})
}

// lacks returns an error if now lacks a field of before.
func lacks(now, before any, path string) error {
	switch before := before.(type) {
	case map[string]any:
		fields, ok := now.(map[string]any)
		if !ok {
			return fmt.Errorf("%s is a %T and was a map", path, now)
		}
		for name, value := range before {
			if err := lacks(fields[name], value, path+"."+name); err != nil {
				return err
			}
		}
		return nil
	case []any:
		items, ok := now.([]any)
		if !ok || len(items) != len(before) {
			return fmt.Errorf("%s is %v and was %v", path, now, before)
		}
		for i := range before {
			if err := lacks(items[i], before[i], fmt.Sprintf("%s[%d]", path, i)); err != nil {
				return err
			}
		}
		return nil
	}
	if !reflect.DeepEqual(now, before) {
		return fmt.Errorf("%s is %v and was %v", path, now, before)
	}
	return nil
}

// Each pair and condition counts at least the size of its encoding towards the limits. So a batch
// within the limits fits into a frame, however many tiny pairs it has.
func TestLargestWriteFitsIntoFrame(t *testing.T) {
	t.Parallel()
	const n, head = 20, 64 + 18*command.MaxKept // size of the command's header
	kept := slices.Repeat([]command.Span{{First: math.MaxUint64, Count: math.MaxUint64}}, command.MaxKept)
	for _, size := range []int{0, 1, 255, 256, 65536} { // the sizes at which msgpack's length fields grow
		b := make([]byte, size)
		for name, one := range map[string]command.Write{
			"puts":      {Ops: []command.Op{{Key: b, Value: b}}},
			"deletions": {Ops: []command.Op{{Key: b, Kind: command.OpDelete}}},
			"versions": {Conditions: []command.Condition{
				{Kind: command.CondVersion, Key: b, Version: math.MaxUint64},
			}},
			"values": {Conditions: []command.Condition{{Kind: command.CondValue, Key: b, Value: b}}},
			"ranges": {Conditions: []command.Condition{
				{Kind: command.CondRange, Key: b, Limit: b, Version: math.MaxUint64},
			}},
		} {
			w := command.Write{Ops: slices.Repeat(one.Ops, n), Conditions: slices.Repeat(one.Conditions, n)}
			cmd := command.EncodeWrites(math.MaxUint64, command.Proof{}, math.MaxUint64, math.MaxUint64, kept,
				[][]byte{command.EncodeWrite(w)})
			sent := len(protocol.WithDeadline(t.Context(), cmd))
			if (session.Limits{Key: size, Value: size, Batch: sent - head - 1, Reads: math.MaxInt}).Check(w) == nil {
				t.Errorf("%d %s of %d bytes take %d bytes, but count as less towards the limits", n, name, size, sent)
			}
		}
	}

	if room := maxClientMessage - maxBatchSizeLimit; room < head {
		t.Errorf("a frame is only %d bytes larger than the largest batch, want at least %d", room, head)
	}
}

// A batch whose keys and values fit, but whose encoding does not, is rejected as too large. If it
// were sent, the connection would break, and its result would be unknown.
func TestBatchOfTinyPairsIsTooLarge(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		const addr = "/ip4/10.0.0.1/tcp/9490"
		network := memnet.New()
		startedNode(t, ctx, addr, Options{
			InMemory:         true,
			Transport:        network.Host(addr),
			HeartbeatTimeout: 50 * time.Millisecond,
			MaxBatchSize:     maxBatchSizeLimit,
		})
		db, err := Dial(ctx, []string{addr}, DialOptions{
			Transport:    network.Host("client"),
			MaxBatchSize: maxBatchSizeLimit,
		})
		require.NoError(t, err)
		defer db.Close()

		pair := bytes.Repeat([]byte("p"), 8)
		w := command.Write{Ops: slices.Repeat([]command.Op{{Key: pair, Value: pair}}, maxBatchSizeLimit/16)}
		if err := db.write("write", w); !errors.Is(err, ErrTooLarge) || errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("%d pairs: got %v, want ErrTooLarge, and not ErrUnknownOutcome", len(w.Ops), err)
		}
	})
}

// A watch validates every commit that it adds to a reply, not only the first. Here KeepPrevious is
// disabled after the first commit was read, as can happen while the reply waits for memory.
func TestWatchReplyValidatesEveryCommit(t *testing.T) {
	t.Parallel()
	bubble(t, func(t *testing.T) {
		n := startedNode(t, t.Context(), realNode, Options{InMemory: true, Transport: memnet.New().Host(realNode)})
		require.NoError(t, n.WaitReady(t.Context()))
		db := n.DB()
		require.NoError(t, db.Put([]byte("k"), []byte("0"), nil))
		require.NoError(t, db.Cluster().KeepPrevious(t.Context(), []byte("k")))

		w := n.database.As("", &n.database.ClientViews).Watch(protocol.WatchRequest{
			Ranges:   []util.Range{{Start: userKey("k"), Limit: userKey("l")}},
			Progress: time.Second,
			Previous: true,
		})
		defer w.Close()
		_, err := w.Begin(t.Context(), feed.Position{}, true)
		require.NoError(t, err)

		require.NoError(t, db.Put([]byte("k"), []byte("1"), nil))
		first, _, err := w.Next(t.Context())
		require.NoError(t, err)

		require.NoError(t, db.Cluster().KeepPrevious(t.Context()))
		require.NoError(t, db.Put([]byte("k"), []byte("2"), nil))
		if _, err := w.Gather(t.Context(), first); !errors.Is(err, ErrRejected) {
			t.Errorf("the client gets changes without previous values: %v, want ErrRejected", err)
		}
	})
}
