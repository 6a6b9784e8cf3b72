package skiff

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/rangehash"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/node/admin"
	"github.com/skiffdb/skiff/internal/node/diskspace"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/rpctest"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/access"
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

// allocated returns the number of bytes that fn allocates. No other goroutine may run.
func allocated(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// messages returns samples of the msgpack messages that nodes and clients exchange.
func messages() []any {
	member := membership.Process{
		Address:  "/ip4/10.0.0.1/tcp/9490",
		Identity: wire.Identity{Term: 2, Index: 7},
		Cluster:  wire.ClusterID{1},
	}
	stats := Stats{
		Address:           "a",
		Peers:             []Member{{"a", true}},
		SnapshotTransfers: []SnapshotTransfer{{Peer: "b"}},
		Uptime:            time.Second,
	}
	return []any{
		&membership.Hello{Address: "a", Initial: []string{"a", "b"}, Leader: "a"},
		&member,
		&membership.Change{Op: membership.OpJoin, Address: "a", For: time.Second},
		&membership.Status{Member: true, Index: 9},
		&status{Stats: stats, Contacts: map[string]time.Duration{"b": time.Second}},
		&storage.Position{Index: 300, Term: 2},
		&admin.PaceRequest{To: []string{"a"}, Samples: 3},
		&admin.Pace{Disk: time.Second, Links: map[string]time.Duration{"b": time.Second}},
		&commitlevel.Request{All: true, Members: []string{"a"}, Version: 9},
		&commitlevel.Reply{Missing: []string{"a"}},
		&protocol.ScanRequest{View: 1, Range: util.Range{Start: []byte("a")}, MaxBytes: 100},
		&protocol.ScanReply{Pairs: []protocol.Pair{{Key: []byte("k"), Value: []byte("v"), Version: 300}, {}}},
		&[]util.Range{{Limit: []byte("b")}, {}}, &util.Range{Start: []byte("a")}, &leveldb.Sizes{1, 2},
		&leveldb.DBStats{LevelSizes: leveldb.Sizes{1}},
		&stats,
		&[]MemberStatus{{Address: "a", Stats: &stats}},
		&Checksum{Address: "a", Sum: [32]byte{1}},
		&protocol.Call[[]byte]{ID: 7, Items: [][]byte{{1}}},
		&protocol.Proposal{Call: 7, Caller: "app", Command: []byte{1}},
	}
}

// decodePlacement accepts only satisfiable policies, whatever bytes are stored.
func FuzzPlacement(f *testing.F) {
	f.Add([]byte(`{"voters":5,"survive":"zone","prefer":["eu"],"replace_after":10000000000}`))
	f.Add([]byte(`{"voters":-1}`))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		p, err := decodePlacement(encoded)
		if err == nil && (p.Voters < 3 || p.ReplaceAfter < 0) {
			t.Errorf("%q was accepted as %+v, want at least 3 voters and no negative ReplaceAfter", encoded, p)
		}
	})
}

// Messages survive encoding and decoding, and decoding allocates memory in proportion to the input.
func FuzzMessages(f *testing.F) {
	for _, m := range messages() {
		f.Add(mustMarshal(m))
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		for _, sample := range messages() {
			kind := reflect.TypeOf(sample).Elem()
			m := reflect.New(kind).Interface()
			var err error
			used := allocated(func() { err = msgpackutil.Unmarshal(b, m) })
			if used > 64<<10+2000*uint64(len(b)) { // a large struct can be encoded in one byte
				t.Errorf("%v: %d bytes were allocated for %d, want at most 64 KiB and 2,000 per byte",
					kind, used, len(b))
			}
			if err != nil {
				continue
			}

			encoded, again := mustMarshal(m), reflect.New(kind).Interface()
			if err := msgpackutil.Unmarshal(encoded, again); err != nil {
				t.Fatalf("%+v does not decode: %v", m, err)
			}
			if len(mustMarshal(again)) != len(encoded) { // compares lengths only, because the order of maps is random
				t.Errorf("%+v became %+v in a round trip, want the same encoded length", m, again)
			}
		}
	})
}

// panicLogHandler is a slog.Handler that reports the recovered panics that a node logs.
type panicLogHandler struct {
	slog.Handler
	seen chan string
}

func (p panicLogHandler) Enabled(context.Context, slog.Level) bool { return true }

func (p panicLogHandler) Handle(_ context.Context, r slog.Record) error {
	if strings.Contains(r.Message, "panic") {
		r.Attrs(func(a slog.Attr) bool { p.seen <- a.String(); return true })
	}
	return nil
}

func (p panicLogHandler) WithAttrs([]slog.Attr) slog.Handler { return p }
func (p panicLogHandler) WithGroup(string) slog.Handler      { return p }

// No request makes a node panic or hang. Valid requests that change the membership are left out,
// because the node might not serve the next request.
func FuzzServe(f *testing.F) {
	caught := panicLogHandler{seen: make(chan string, 100)}
	n, err := New("/ip4/10.0.0.1/tcp/9490", Options{
		InMemory:   true,
		Transport:  memnet.New().Host("/ip4/10.0.0.1/tcp/9490"),
		Logger:     slog.New(caught),
		RPCTimeout: 50 * time.Millisecond,
	})
	require.NoError(f, err)

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	f.Cleanup(cancel)
	require.NoError(f, n.Start(ctx))
	f.Cleanup(func() { _ = n.Stop(context.Background()) })
	require.NoError(f, n.WaitReady(ctx))
	require.NoError(f, n.DB().Put([]byte("k"), []byte("v"), nil))

	cfg, done := n.clients.Accept(rpc.ClientInfo{})
	f.Cleanup(done.Close)

	for _, m := range messages() {
		for _, method := range []byte{
			protocol.MethodScan, protocol.MethodSizeOf, protocol.MethodCompact, protocol.MethodMember,
		} {
			f.Add(method, true, append(make([]byte, 4), mustMarshal(m)...))
			f.Add(method, false, mustMarshal(m))
		}
	}

	view := append(make([]byte, 4), 0, 0, 0, 0, 0, 0, 0, 1, byte(StaleReads))
	for method := range protocol.MethodTimeOf + 2 {
		f.Add(method, true, view)
		f.Add(method, false, view[4:12])
	}

	f.Add(protocol.MethodSubmit, true, append(make([]byte, 4), command.EncodeRegister(command.Proof{})...))
	f.Add(protocol.MethodPropose, false,
		command.EncodeWrites(2, command.Proof{}, 1, 0, nil, [][]byte{command.EncodeWrite(ops(putOp("k", "v")))}))
	f.Add(protocol.MethodProposeFor, false,
		protocol.WithCaller(string(access.Client("")), command.EncodeRegister(command.Proof{})))
	f.Add(protocol.MethodProperty, true, append(make([]byte, 4), "leveldb.num-files-at-level1"...))

	f.Fuzz(func(t *testing.T, method byte, client bool, payload []byte) {
		var c membership.Change
		if msgpackutil.Unmarshal(payload, &c) == nil ||
			len(payload) >= 4 && msgpackutil.Unmarshal(payload[4:], &c) == nil {
			if method == protocol.MethodChange || method == protocol.MethodAdmin {
				return
			}
		}
		if method == protocol.MethodWeakenOnce {
			return
		}

		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
		defer cancel()
		if client {
			_, _ = cfg.Handler(ctx, method, payload) // any reply is fine
		} else {
			_, _ = n.serveNode(ctx, method, payload)
		}

		select {
		case p := <-caught.seen:
			t.Errorf("method %d: %s", method, p)
		default:
		}
		if s := n.State(); s != StateLeader {
			t.Fatalf("after method %d the node is %s, want %s", method, s, StateLeader)
		}
	})
}

// No input makes the Raft transport panic, and the transport passes only valid requests to raft.
func FuzzRaftRequest(f *testing.F) {
	const self = "/ip4/10.0.0.1/tcp/9490"
	arriving := make(chanListener)
	ctx, cancel := context.WithCancel(context.Background())
	n := rpc.New(rpc.Config{Address: self, Listener: arriving, Timeout: time.Minute, Node: rpctest.InNoCluster})
	n.Serve()
	transport := newBareTransport(raftNetwork{network: n, onProgress: func(string) {}, timeout: time.Second},
		memoryLog())
	f.Cleanup(func() {
		cancel()
		_ = n.Close()
		_ = transport.Close()
	})

	seen := make(chan any, 1<<16) // more than one input can contain
	go func() {
		for {
			select {
			case rpc := <-transport.Consumer():
				if rpc.Reader != nil {
					_, _ = io.Copy(io.Discard, rpc.Reader)
				}
				seen <- rpc.Command
				rpc.Respond(nil, errors.New("no"))
			case <-ctx.Done():
				return
			}
		}
	}()

	for kind, request := range []any{
		&raft.AppendEntriesRequest{
			Term:         2,
			PrevLogEntry: 6,
			Entries:      []*raft.Log{writeEntry(7, 2, 7, 0, ops(putOp("k", "v"))), configurationEntry(8, self)},
		},
		&raft.RequestVoteRequest{Addr: []byte(self), Term: 2},
		&raft.InstallSnapshotRequest{
			SnapshotVersion: 1,
			Term:            2,
			Configuration:   configurationEntry(1, self).Data,
			Size:            3,
		},
		&raft.TimeoutNowRequest{},
		&raft.RequestPreVoteRequest{Term: 2},
	} {
		b := bytes.NewBuffer([]byte{byte(kind)})
		require.NoError(f, codec.NewEncoder(b, &codec.MsgpackHandle{}).Encode(request))
		b.WriteString("tok")
		f.Add(b.Bytes())
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		ours, theirs := net.Pipe()
		served := &servedConn{Conn: theirs, end: make(chan struct{})}
		arriving <- served
		require.NoError(t, wire.WritePreface(ours, wire.Preface{Kind: wire.KindRaft, To: self}))
		_, err := wire.ReadPrefaceReply(ours)
		require.NoError(t, err)

		writeAndClose(ours, b)
		<-served.end

		for len(seen) > 0 {
			request := <-seen
			if err := consensus.CheckRequest(request); err != nil {
				t.Errorf("raft received the invalid request %+v: %v", request, err)
			}
		}
	})
}

// chanListener is a listener that accepts the connections sent on the channel.
type chanListener chan net.Conn

func (a chanListener) Accept() (net.Conn, error) {
	if c, open := <-a; open {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (a chanListener) Addr() net.Addr { return &net.UnixAddr{Name: "test", Net: "unix"} }
func (a chanListener) Close() error   { close(a); return nil }

// servedConn reports when it is closed.
type servedConn struct {
	net.Conn
	once sync.Once
	end  chan struct{}
}

func (c *servedConn) Close() error {
	c.once.Do(func() { close(c.end) })
	return c.Conn.Close()
}

func mustMarshal(v any) []byte {
	b, err := msgpack.Marshal(v)
	if err != nil {
		panic(err)
	}
	return b
}

// writeAndClose writes b to a connection, discards all replies, and closes the connection.
func writeAndClose(c net.Conn, b []byte) {
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = io.Copy(io.Discard, c) })
	_, _ = c.Write(b) // the other side may close it first
	_ = c.Close()
	wg.Wait()
}

// Whichever bit of a request flips, a follower stores the leader's command and stamp, or nothing.
// Terms and the commit index have no checksum.
func TestFlippedBitsInRaftRequest(t *testing.T) {
	want := writeEntry(7, 2, 7, 0, ops(putOp("account", "balance=1000")))
	want.Term, want.Extensions = 2, command.AppendChecksum(
		command.EncodeStamp(command.Stamp{Time: 1, Caller: "client:app"}), want.Data)
	var message []byte
	sent := &raft.AppendEntriesRequest{
		Term:              2,
		PrevLogEntry:      6,
		PrevLogTerm:       2,
		LeaderCommitIndex: 6,
		Entries:           []*raft.Log{want},
	}
	require.NoError(t, codec.NewEncoderBytes(&message, &codec.MsgpackHandle{}).Encode(sent))

	accepted := 0
	for bit := range 8 * len(message) {
		flipped := bytes.Clone(message)
		flipped[bit/8] ^= 1 << (bit % 8)
		var r raft.AppendEntriesRequest
		if codec.NewDecoderBytes(flipped, &codec.MsgpackHandle{}).Decode(&r) != nil ||
			consensus.CheckRequest(&r) != nil {
			continue
		}

		for _, got := range r.Entries {
			if !isIntact(got) {
				continue
			}
			accepted++

			where := fmt.Sprintf("bit %d of byte %d, after %q", bit%8, bit/8, message[max(0, bit/8-12):bit/8])
			if got.Index != want.Index || got.Type != want.Type {
				t.Errorf("%s: got index %d and type %v, want %d and %v", where, got.Index, got.Type, want.Index, want.Type)
			}
			if !bytes.Equal(got.Data, want.Data) || !bytes.Equal(got.Extensions, want.Extensions) {
				t.Errorf("%s: got the data %q and the extensions %q, want %q and %q",
					where, got.Data, got.Extensions, want.Data, want.Extensions)
			}
		}
	}

	if accepted == 0 {
		t.Error("no request was accepted, so nothing was tested")
	}
}
