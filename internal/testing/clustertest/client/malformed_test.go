package client_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// dialStranger opens a raw connection to node i.
func dialStranger(c *clustertest.Inspected, i int) net.Conn {
	c.T.Helper()
	conn, err := c.Net.Host("stranger").Dial(c.Ctx, multiaddr.StringCast(c.Addrs[i]))
	require.NoError(c.T, err)
	require.NoError(c.T, conn.SetDeadline(time.Now().Add(10*time.Second)))
	return conn
}

// writeAndClose writes b to a connection, ignores all replies, and closes it.
func writeAndClose(c net.Conn, b []byte) {
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = io.Copy(io.Discard, c) })
	_, _ = c.Write(b) // the other side may close it first
	_ = c.Close()
	wg.Wait()
}

func noise(r *rand.Rand, max int) []byte {
	b := make([]byte, r.IntN(max+1))
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

// TestRandomBytesOnThePort sends random bytes before and after the handshake, on each kind of connection.
func TestRandomBytesOnThePort(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		r := rand.New(rand.NewPCG(1, 2))
		for range 50 {
			c := dialStranger(a, r.IntN(3))
			writeAndClose(c, append([]byte("skiff\x03")[:r.IntN(7)], noise(r, 500)...))
		}
		for kind := range wire.Kind(4) {
			for range 15 {
				c := a.RawConn(r.IntN(3), kind+1)
				b := noise(r, 500)
				if r.IntN(2) == 0 && len(b) > 5 { // a frame with a plausible length
					binary.BigEndian.PutUint32(b, uint32(r.IntN(600)))
					b[4] = byte(r.IntN(6))
				}
				writeAndClose(c, b)
			}
		}
	})
}

// malformed returns payloads that are invalid for most methods.
func malformed(r *rand.Rand) [][]byte {
	payloads := [][]byte{
		nil, {0}, {0xff}, make([]byte, 7), make([]byte, 8), bytes.Repeat([]byte{0xff}, 9),
		{0xdd, 0xff, 0xff, 0xff, 0xff}, // an array of four billion elements
		{0xdf, 0xff, 0xff, 0xff, 0xff}, // a map
		{0xc6, 0xff, 0xff, 0xff, 0xff}, // bytes
		bytes.Repeat([]byte{0x91}, 5000),
		bytes.Repeat([]byte{0x81, 0xa1, 'x'}, 5000),
		bytes.Repeat([]byte{0xc0}, 300),
		[]byte("leveldb.num-files-at-level18446744073709551615"),
		[]byte("leveldb.num-files-at-level-1"),
		clustertest.Marshal(protocol.ScanRequest{MaxBytes: math.MinInt}),
		clustertest.Marshal([]util.Range{{Start: []byte("z"), Limit: []byte("a")}, {Limit: []byte{}}}),
		clustertest.Marshal(util.Range{Start: []byte("z"), Limit: []byte("a")}),
		clustertest.Marshal(map[string]any{"View": -1, "Range": "x", "Backward": 7, "MaxBytes": "much"}),
	}
	for range 10 {
		payloads = append(payloads, noise(r, 100))
	}
	return payloads
}

// TestMalformedRequests sends each payload to every method number, including unknown methods. The
// node must reply and keep the connection open; the result does not matter.
func TestMalformedRequests(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		payloads := malformed(rand.New(rand.NewPCG(3, 4)))
		for _, kind := range []wire.Kind{wire.KindClient, wire.KindRPC} {
			for i := range a.Nodes {
				conn := a.Client(i, kind)
				for method := range byte(255) {
					for _, payload := range payloads {
						_, err := conn.Call(a.Ctx, method, payload)
						_, err2 := a.Call(conn, method, payload)
						if conn.Err() != nil {
							t.Fatalf("method %d with %.40q on node %d: %v, %v", method, payload, i, err, err2)
						}
					}
				}
			}
		}
	})
}

// TestNestedRequest sends deeply nested requests. They would overflow the stack of a recursive
// decoder, which recover cannot catch. It also sends many small elements, which would need far more
// memory decoded than encoded.
func TestNestedRequest(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		conn := a.Client(0, wire.KindClient)
		const size = 20 << 20
		nested := bytes.Repeat([]byte{0x91}, size)
		for name, payload := range map[string][]byte{
			"an array in an array":   nested,
			"in an unknown field":    append([]byte{0x81, 0xa1, 'x'}, nested...),
			"in an element too many": append([]byte{0x9a, 0xc0, 0xc0, 0xc0, 0xc0, 0xc0, 0xc0, 0xc0, 0xc0, 0xc0}, nested...),
			"millions of ranges":     append(binary.BigEndian.AppendUint32([]byte{0xdd}, size), bytes.Repeat([]byte{0xc0}, size)...),
		} {
			for _, method := range []byte{protocol.MethodScan, protocol.MethodSizeOf, protocol.MethodCompact} {
				_, err := a.Call(conn, method, payload)
				if err == nil || !strings.Contains(err.Error(), protocol.ErrMalformed.Error()) {
					t.Errorf("%s, method %d: got %v, want ErrMalformed", name, method, err)
				}
			}
		}
	})
}

// TestMalformedCommands sends invalid commands. They must not reach the Raft log, because every
// node would stop when it applies them. Valid but unusual commands must not stop a node either.
func TestMalformedCommands(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		r := rand.New(rand.NewPCG(5, 6))
		conn := a.Client(0, wire.KindClient)
		submit := func(cmd []byte) {
			_, err := a.Call(conn, protocol.MethodSubmit, cmd)
			if conn.Err() != nil {
				t.Fatalf("command %.40q: %v", cmd, err)
			}
		}

		session := a.OpenSession(conn)
		for _, cmd := range hostileCommands(session) {
			submit(cmd)
			// Mutations of the same command.
			for range 20 {
				nearly := slices.Clone(cmd)
				for range 1 + r.IntN(3) {
					nearly[r.IntN(len(nearly))] = byte(r.Uint32())
				}
				submit(nearly[:1+r.IntN(len(nearly))])
				submit(nearly)
			}
		}

		for range 100 {
			submit(append([]byte{command.Version}, noise(r, 60)...))
		}

		if err := a.Nodes[0].DB().Put([]byte("mine"), []byte("v"), nil); err != nil { // a command may have deleted the key
			t.Fatal(err)
		}
	})
}

// hostileCommands returns commands that are well-formed but have unusual contents.
func hostileCommands(session uint64) [][]byte {
	write := func(seq, low uint64, ws ...command.Write) []byte {
		encoded := make([][]byte, len(ws))
		for i, w := range ws {
			encoded[i] = command.EncodeWrite(w)
		}
		return command.EncodeWrites(session, command.Proof{}, seq, low, nil, encoded)
	}
	backwards := command.Condition{
		Kind:  command.CondRange,
		Key:   clustertest.Name("z"),
		Limit: clustertest.Name("a"),
	}
	put := command.Op{Key: clustertest.Name("theirs"), Value: []byte("v")}
	return [][]byte{
		command.EncodeInit(make([]byte, 16)),
		write(1, 0),
		write(1, 0, command.Write{}),
		write(2, 2, command.Write{Ops: []command.Op{
			{Key: clustertest.Name("")}, {Key: clustertest.Name(""), Kind: command.OpDelete}, put,
		}}),
		write(3, 9, command.Write{Ops: []command.Op{put}}), // seq is below low, so the write discards its own result
		write(math.MaxUint64, 0, command.Write{Ops: []command.Op{put}}),
		write(11, 0, command.Write{Conditions: []command.Condition{backwards}, Ops: []command.Op{put}}),
		write(12, 0, command.Write{Conditions: []command.Condition{
			{Kind: command.CondRange, Key: clustertest.Name("")},
			{Kind: command.CondVersion, Key: clustertest.Name(""), Version: math.MaxUint64},
		}}),
		write(13, math.MaxUint64, command.Write{Ops: []command.Op{put}}),
		write(14, 0, command.Write{Ops: []command.Op{put}}),
		command.EncodeWrites(session, command.Proof{}, 15, math.MaxUint64, []command.Span{{First: 1, Count: math.MaxUint64 - 1}}, nil),
		command.EncodeWrites(session, command.Proof{}, 15, 9, []command.Span{{First: 5, Count: 5}}, nil),
		command.EncodeWrites(session, command.Proof{}, 15, 9, make([]command.Span, 1000), nil),
		command.EncodeResolve(session, command.Proof{}, 0),
		command.EncodeResolve(session, command.Proof{}, math.MaxUint64),
		command.EncodeResolve(math.MaxUint64, command.Proof{}, 1),
		write(16, 0, command.Write{Conditions: []command.Condition{
			{Kind: command.CondRange, Key: clustertest.Name(""), Version: math.MaxUint64},
		}}),
		write(17, 0, command.Write{Ops: []command.Op{
			{Kind: command.OpAppend, Key: clustertest.Name("")}, {Kind: command.OpAppend, Key: clustertest.Name("")}, put,
		}}),
		write(18, 0, command.Write{Ops: []command.Op{put, {Key: []byte("\x00cluster"), Value: make([]byte, 16)}}}),
		write(18, 0, command.Write{Ops: []command.Op{{Key: []byte("\x00applied"), Kind: command.OpDelete}}}),
		write(18, 0, command.Write{Ops: []command.Op{{Kind: command.OpAppend}, put}}),
	}
}

// TestBackwardRangeInATransaction reads a range whose limit is before its start. goleveldb may
// panic on such a range, depending on its tables. That must not happen in the state machine, where
// it would hit only some nodes.
func TestBackwardRangeInATransaction(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		var b leveldb.Batch
		for i := range 100 {
			b.Put(fmt.Appendf(nil, "b%02d", i), make([]byte, 200))
		}
		require.NoError(t, a.Nodes[0].DB().Write(&b, nil))

		for _, n := range a.Nodes {
			if _, err := n.DB().Has(nil, nil); err != nil { // the node has applied the batch
				t.Fatal(err)
			}
			require.NoError(t, n.DB().CompactRange(util.Range{}))
		}

		tr, err := a.Nodes[1].DB().OpenTransaction()
		require.NoError(t, err)
		it := tr.NewIterator(&util.Range{Start: []byte("z"), Limit: []byte("a")}, nil)
		if it.Next() || it.Error() != nil {
			t.Errorf("the iterator is at %q, %v, want no key and no error", it.Key(), it.Error())
		}
		it.Release()

		require.NoError(t, tr.Put([]byte("k"), nil, nil))
		require.NoError(t, tr.Commit())
	})
}

// TestDisconnectedClientsLeaveNoViews has many clients open read views and disconnect without
// closing them. The nodes release the views.
func TestDisconnectedClientsLeaveNoViews(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		var wg sync.WaitGroup
		for i := range 20 {
			conn := a.Client(i%3, wire.KindClient)
			wg.Go(func() {
				for id := range uint64(30) {
					if _, err := a.Call(conn, protocol.MethodOpenView,
						append(binary.BigEndian.AppendUint64(nil, id), byte(skiff.StaleReads))); err != nil {
						t.Error(err)
					}
				}
				_ = conn.Close() // always nil
			})
		}
		wg.Wait()

		for i, n := range a.Nodes {
			for open := "1"; open != "0"; { // the node notices the disconnect asynchronously
				var err error
				if open, err = n.DB().GetProperty("leveldb.alivesnaps"); err != nil || a.Ctx.Err() != nil {
					t.Fatalf("node %d has %s views open, %v, want 0", i, open, err)
				}
				time.Sleep(time.Millisecond)
			}
		}
	})
}

// A client's compressed value might not decompress, or exceed MaxValueSize when it does.
func TestClientsCannotSendCompressedValues(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		for i := range a.Nodes {
			conn := a.Client(i, wire.KindClient)
			op := command.Op{Key: clustertest.Name("k"), Value: []byte("\x01\x00v"), Compressed: true}
			writes := [][]byte{command.EncodeWrite(clustertest.Ops(op))}
			cmd := command.EncodeWrites(a.OpenSession(conn), command.Proof{}, 1, 0, nil, writes)
			if _, err := a.Call(conn, protocol.MethodSubmit, cmd); err == nil {
				t.Errorf("node %d has accepted a compressed value", i)
			}
			clustertest.WantAbsent(t, a.Nodes[i].DB(), "k")
		}
	})
}
