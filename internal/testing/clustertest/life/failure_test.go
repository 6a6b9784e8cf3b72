package life_test

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"github.com/multiformats/go-multiaddr"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A node that cannot write to its state store stops itself with an error. The other nodes continue,
// and the node can be restarted once its disk works again.
func TestFailedWriteToState(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(o *skiff.Options) {
					o.StateOptions = &opt.Options{WriteBuffer: 16 << 10} // creates a new file every few writes
				})
				sick := c.WaitLeader()
				if role == "follower" {
					sick = c.Follower()
				}
				healthy := (sick + 1) % 3
				value := c.Put(healthy, "k")

				// Replace the state directory with a file, so that no file can be created in it.
				dirs, err := filepath.Glob(filepath.Join(c.Dir, fmt.Sprint(sick), "state", "state-*"))
				if err != nil || len(dirs) != 1 {
					t.Fatalf("got the directories %q, %v, want 1", dirs, err)
				}
				require.NoError(t, os.Rename(dirs[0], dirs[0]+".away"))
				require.NoError(t, os.WriteFile(dirs[0], nil, 0o600))
				n := c.Node(sick)
				ctx := clustertest.Context(t)
				for i := 0; n.State() != skiff.StateFailed; i++ {
					if err := c.Node(healthy).DB().WithContext(ctx).Put(fmt.Appendf(nil, "%d", i), make([]byte, 4<<10), nil); err != nil {
						t.Fatalf("put on a healthy node: %v", err)
					}
					time.Sleep(time.Millisecond)
				}

				db := n.DB()
				_, getErr := db.Get([]byte("k"), nil)
				_, staleErr := db.WithConsistency(skiff.StaleReads).Get([]byte("k"), nil)
				putErr := db.Put([]byte("k"), nil, nil)
				for what, err := range map[string]error{
					"get": getErr, "stale get": staleErr, "put": putErr,
					"wait ready": n.WaitReady(ctx), "read consensus": n.ReadConsensus(ctx), "snapshot": n.Snapshot(ctx),
				} {
					if !errors.Is(err, skiff.ErrFailed) {
						t.Errorf("%s on the failed node: %v, want ErrFailed", what, err)
					}
				}
				if !errors.Is(putErr, skiff.ErrNotApplied) {
					t.Errorf("put on the failed node: %v, want ErrNotApplied", putErr)
				}
				if s := n.Stats(); s.State != skiff.StateFailed {
					t.Errorf("the failed node is %q, want failed", s.State)
				}
				later := c.Put(healthy, "later")

				if err := n.Stop(ctx); err != nil {
					t.Logf("stop of the failed node: %v", err) // it may fail to close its files
				}
				c.Forget(sick)
				require.NoError(t, os.Remove(dirs[0]))
				require.NoError(t, os.Rename(dirs[0]+".away", dirs[0]))
				c.Start(sick)
				c.WantEverywhere("k", value)
				c.WantEverywhere("later", later)
				c.WantSameState()
			})
		})
	}
}

// hostileConn opens a connection to victim in the name of another member, with a valid preface.
func hostileConn(c *clustertest.Cluster, victim int, kind wire.Kind) net.Conn {
	c.T.Helper()
	imitated := (victim + 1) % 3
	raw, err := hex.DecodeString(c.Node(victim).Stats().ClusterID)
	require.NoError(c.T, err)
	p := wire.Preface{Kind: kind, From: c.Addrs[imitated], To: c.Addrs[victim]}
	copy(p.ClusterID[:], raw)
	// The receiving node may know the incarnation that was admitted at the sender's address. That
	// process includes its identity in every handshake reply.
	conn, asked := greet(c, wire.Preface{Kind: wire.KindRPC, ClusterID: p.ClusterID, To: p.From})
	_ = conn.Close()
	p.Identity = asked.Identity
	conn, reply := greet(c, p)
	if reply.Refused != wire.Accepted {
		c.T.Fatalf("got %+v, want an accepted handshake", reply)
	}
	return conn
}

// greet opens a connection to p.To from a host that is not a member.
func greet(c *clustertest.Cluster, p wire.Preface) (net.Conn, wire.PrefaceReply) {
	c.T.Helper()
	addr, err := multiaddr.NewMultiaddr(p.To)
	require.NoError(c.T, err)
	conn, err := c.Net.Host("mallory").Dial(clustertest.Context(c.T), addr)
	require.NoError(c.T, err)
	require.NoError(c.T, wire.WritePreface(conn, p))
	reply, err := wire.ReadPrefaceReply(conn)
	require.NoError(c.T, err)
	return conn, reply
}

// attack sends payload to a node and discards the replies. If answers > 0, it waits for that many
// bytes of reply before it closes the connection.
func attack(c *clustertest.Cluster, victim int, kind wire.Kind, payload []byte, answers int) {
	conn := hostileConn(c, victim, kind)
	var reader sync.WaitGroup
	reader.Go(func() {
		if answers > 0 {
			_, _ = io.CopyN(io.Discard, conn, int64(answers))
		} else {
			_, _ = io.Copy(io.Discard, conn)
		}
	})
	_, _ = conn.Write(payload) // the node may close the connection before the end
	if answers > 0 {
		reader.Wait()
	}
	_ = conn.Close()
	reader.Wait()
}

// Random bytes after a valid preface do no harm.
func TestRandomBytesFromPeer(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		seed := clustertest.Seed(t)
		rnd := rand.New(rand.NewPCG(seed, 0))
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		c.WantEverywhere("k", value) // so that all nodes know the cluster ID
		victim := c.Follower()

		for _, kind := range []wire.Kind{wire.KindRaft, wire.KindRPC, wire.KindClient, wire.KindSnapshot} {
			for n := range 100 {
				payload := make([]byte, rnd.IntN(200))
				for i := range payload {
					payload[i] = byte(rnd.Uint32())
				}
				if kind == wire.KindRaft && len(payload) > 0 {
					payload[0] = byte(n % 7) // usually a valid raft RPC type
				}
				attack(c, victim, kind, payload, 0)
			}
		}

		// Lengths that far exceed the data, and very deep nesting.
		huge := []byte{0xc6, 0xff, 0xff, 0xff, 0xff, 1, 2, 3}
		for request := range byte(6) {
			for _, body := range [][]byte{
				huge,
				{0xdd, 0xff, 0xff, 0xff, 0xff, 0xc0},
				{0xdf, 0xff, 0xff, 0xff, 0xff, 0xa1, 'x', 0xc0},
				append([]byte{0x81, 0xa7, 'E', 'n', 't', 'r', 'i', 'e', 's'}, 0xdd, 0x7f, 0xff, 0xff, 0xff, 0xc0),
				append([]byte{0x81, 0xa1, 'x'}, bytes.Repeat([]byte{0x91}, 1<<20)...),
				append([]byte{0x81, 0xa7, 'E', 'n', 't', 'r', 'i', 'e', 's'}, bytes.Repeat([]byte{0x91}, 1<<20)...),
				bytes.Repeat([]byte{0x81}, 1<<20),
			} {
				attack(c, victim, wire.KindRaft, append([]byte{request}, body...), 0)
			}
		}

		for _, head := range []uint32{0, 1, 1 << 20, 1<<20 + 1, 1 << 31} {
			payload := binary.BigEndian.AppendUint32(nil, head)
			attack(c, victim, wire.KindSnapshot, append(payload, huge...), 0)
			attack(c, victim, wire.KindRPC, append(payload, huge...), 0)
			attack(c, victim, wire.KindClient, append(payload, huge...), 0)
		}

		c.WantEverywhere("k", value)
		c.WantEverywhere("k", c.Put(victim, "k"))
		c.WantSameState()
	})
}

// raft panics on some requests that are well-formed but invalid. The transport must not pass them
// to raft.
func TestInvalidMessageFromPeer(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		c.WantEverywhere("k", value) // so that all nodes know the cluster ID
		victim := c.Follower()

		header := raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax,
			ID:              []byte(c.Addrs[c.WaitLeader()]),
			Addr:            []byte(c.Addrs[c.WaitLeader()]),
		}
		const (
			rpcAppendEntries byte = iota
			rpcRequestVote
			rpcInstallSnapshot
			rpcTimeoutNow
			rpcRequestPreVote
		)

		s := c.Node(victim).Stats()
		appendEntries := func(commit uint64, entries ...*raft.Log) *raft.AppendEntriesRequest {
			last := c.Node(victim).Stats()
			return &raft.AppendEntriesRequest{
				RPCHeader:         header,
				Term:              last.Term,
				PrevLogEntry:      last.LastIndex,
				PrevLogTerm:       last.Term,
				Entries:           entries,
				LeaderCommitIndex: commit,
			}
		}

		far := s.LastIndex + 1000
		next := func(kind raft.LogType, data []byte) *raft.Log {
			last := c.Node(victim).Stats()
			return &raft.Log{Index: last.LastIndex + 1, Term: last.Term, Type: kind, Data: data}
		}
		install := func(version raft.SnapshotVersion, size int64, configuration, peers []byte) *raft.InstallSnapshotRequest {
			return &raft.InstallSnapshotRequest{
				RPCHeader:          header,
				SnapshotVersion:    version,
				Term:               s.Term,
				LastLogIndex:       far,
				LastLogTerm:        s.Term,
				Configuration:      configuration,
				ConfigurationIndex: far,
				Peers:              peers,
				Size:               size,
			}
		}
		members := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{
			{ID: raft.ServerID(c.Addrs[0]), Address: raft.ServerAddress(c.Addrs[0])},
		}})

		for _, attempt := range []struct {
			name    string
			kind    byte
			request func() any
			data    string // sent after the request
		}{
			{"no entry", rpcAppendEntries, func() any { return appendEntries(far, nil) }, ""},
			{"unknown type", rpcAppendEntries, func() any { return appendEntries(far, next(200, nil)) }, ""},
			{"membership that does not decode", rpcAppendEntries, func() any {
				return appendEntries(far, next(raft.LogConfiguration, []byte("?")))
			}, ""},
			{"no membership", rpcAppendEntries, func() any { return appendEntries(far, next(raft.LogConfiguration, nil)) }, ""},
			{"membership of old, add", rpcAppendEntries, func() any {
				return appendEntries(far, next(raft.LogAddPeerDeprecated, []byte("?")))
			}, ""},
			{"membership of old, remove", rpcAppendEntries, func() any {
				return appendEntries(far, next(raft.LogRemovePeerDeprecated, []byte("?")))
			}, ""},
			{"gap before an entry", rpcAppendEntries, func() any {
				e := next(raft.LogNoop, nil)
				e.Index = far
				return appendEntries(far, e)
			}, ""},
			{"gap between entries", rpcAppendEntries, func() any {
				e := next(raft.LogNoop, nil)
				e.Index = far
				return appendEntries(far, next(raft.LogNoop, nil), e)
			}, ""},
			{"entry in the past", rpcAppendEntries, func() any {
				e := next(raft.LogNoop, nil)
				e.Index = 0
				return appendEntries(far, e)
			}, ""},
			{"committed beyond the log", rpcAppendEntries, func() any { return appendEntries(far) }, ""},
			{"membership that does not decode", rpcInstallSnapshot, func() any { return install(1, 5, []byte("?"), nil) }, "token"},
			{"no membership", rpcInstallSnapshot, func() any { return install(1, 5, nil, nil) }, "token"},
			{"unknown token", rpcInstallSnapshot, func() any { return install(1, 5, members, nil) }, "token"},
			{"no token", rpcInstallSnapshot, func() any { return install(1, 0, members, nil) }, ""},
			{"negative size", rpcInstallSnapshot, func() any { return install(1, -1, members, nil) }, ""},
			{"data instead of a token", rpcInstallSnapshot, func() any {
				return install(1, 1<<20, members, nil)
			}, string(make([]byte, 1<<20))},
			{"snapshot of old", rpcInstallSnapshot, func() any { return install(0, 5, nil, []byte("?")) }, "token"},
			{"snapshot of the future", rpcInstallSnapshot, func() any { return install(9, 5, members, nil) }, "token"},
			{"candidate without a name", rpcRequestVote, func() any { return &raft.RequestVoteRequest{} }, ""},
			{"candidate in an old term", rpcRequestPreVote, func() any {
				return &raft.RequestPreVoteRequest{RPCHeader: header, LastLogIndex: far, LastLogTerm: far}
			}, ""},
			{"time out now", rpcTimeoutNow, func() any { return &raft.TimeoutNowRequest{RPCHeader: header} }, ""},
		} {
			t.Logf("%d: %s", attempt.kind, attempt.name)
			var payload bytes.Buffer
			payload.WriteByte(attempt.kind)
			require.NoError(t, codec.NewEncoder(&payload, &codec.MsgpackHandle{}).Encode(attempt.request()))
			payload.WriteString(attempt.data)
			attack(c, victim, wire.KindRaft, payload.Bytes(), 1)

			c.WantEverywhere("k", value)
			value = c.Put(victim, "k")
		}

		c.WantEverywhere("k", value)
		if peers := c.Node(victim).Stats().Peers; len(peers) != 3 {
			t.Errorf("the members are now %v, want exactly 3", peers)
		}

		// Restart the node, because an invalid entry in its log would show only then.
		c.StopAbruptly(victim)
		c.Start(victim)
		c.WantEverywhere("k", value)
		c.WantSameState()
	})
}

// raft votes for any candidate while it has no configuration. A node that is not in a cluster yet
// must neither vote nor follow a leader, or it could contribute to a split brain.
func TestNoVoteBeforeMembership(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.Start(0)
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(c.Addrs[1]), Addr: []byte(c.Addrs[1])}
		for _, request := range []struct {
			kind    byte
			request any
		}{
			{1, &raft.RequestVoteRequest{RPCHeader: header, Term: 7, LastLogIndex: 100, LastLogTerm: 6}},
			{4, &raft.RequestPreVoteRequest{RPCHeader: header, Term: 7, LastLogIndex: 100, LastLogTerm: 6}},
			{0, &raft.AppendEntriesRequest{RPCHeader: header, Term: 7}}, // a heartbeat
			{0, &raft.AppendEntriesRequest{RPCHeader: header, Term: 7, LeaderCommitIndex: 1}},
		} {
			// The sender has not been admitted anywhere yet.
			conn, reply := greet(c, wire.Preface{Kind: wire.KindRaft, From: c.Addrs[1], To: c.Addrs[0]})
			if reply.Refused != wire.Accepted {
				t.Fatalf("the handshake was refused: %+v", reply)
			}

			payload := bytes.NewBuffer([]byte{request.kind})
			require.NoError(t, codec.NewEncoder(payload, &codec.MsgpackHandle{}).Encode(request.request))
			if _, err := conn.Write(payload.Bytes()); err != nil {
				t.Fatal(err)
			}

			var problem string
			var vote struct{ Granted, Success bool }
			if _, err := io.ReadFull(conn, make([]byte, 2)); err != nil { // see internal/rpc/flowcontrol
				t.Fatal(err)
			}
			answer := codec.NewDecoder(conn, &codec.MsgpackHandle{})
			require.NoError(t, errors.Join(answer.Decode(&problem), answer.Decode(&vote)))
			if vote.Granted || vote.Success || problem == "" {
				t.Errorf("%T: got %+v and the error %q, want a refusal with an error", request.request, vote, problem)
			}

			if err := conn.Close(); err != nil {
				t.Error(err)
			}
		}
	})
}
