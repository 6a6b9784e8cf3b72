package data_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"
	"github.com/syndtr/goleveldb/leveldb/comparer"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

const ownAddress = "/ip4/10.0.0.1/tcp/9490"

// wrongOptions lists changes that make valid options invalid, each with the field that the error
// must name.
var wrongOptions = []struct {
	name   string
	field  string
	change func(*skiff.Options)
}{
	{"no directory", "Dir", func(o *skiff.Options) { o.Dir = "" }},
	{"directory and memory", "InMemory", func(o *skiff.Options) { o.InMemory = true }},
	{"unknown log store", "LogStore", func(o *skiff.Options) { o.LogStore = "paper" }},

	{"comparer", "StateOptions.Comparer", state(opt.Options{Comparer: comparer.DefaultComparer})},
	{"error if exist", "StateOptions.ErrorIfExist", state(opt.Options{ErrorIfExist: true})},
	{"error if missing", "StateOptions.ErrorIfMissing", state(opt.Options{ErrorIfMissing: true})},
	{"read-only state", "StateOptions.ReadOnly", state(opt.Options{ReadOnly: true})},
	{"no sync", "StateOptions.NoSync", state(opt.Options{NoSync: true})},

	{"listen on nonsense", "Listen[0]", func(o *skiff.Options) { o.Listen = []string{"localhost"} }},
	{"peer is nonsense", "Peers[1]", peers("/ip4/10.0.0.2/tcp/9490", "node-2")},
	{"peers are empty", "Peers", peers("", "")},
	{"peer with port 0", "Peers[0]", peers("/ip4/10.0.0.2/tcp/0")},
	{"peer on every interface", "Peers[0]", peers("/ip4/0.0.0.0/tcp/9490")},
	{"peer listed twice", "Peers[1]", peers("/ip4/10.0.0.2/tcp/9490", "/ip4/10.0.0.2/tcp/9490")},
	{"peer listed twice, spelled differently", "Peers[1]", peers("/dns4/node/tcp/9490", "/dns4/NODE/tcp/9490")},

	{"join is nonsense", "Join[0]", func(o *skiff.Options) { o.Join = []string{"node-2"} }},
	{"join listed twice, spelled differently", "Join[1]", func(o *skiff.Options) {
		o.Join = []string{"/ip4/10.0.0.2/tcp/9490", "10.0.0.2:9490"}
	}},
	{"expects nodes, and names none", "Expect", func(o *skiff.Options) { o.Expect = 3 }},
	{"expects another number than it names", "Expect", func(o *skiff.Options) {
		o.Peers, o.Expect = []string{"/ip4/10.0.0.2/tcp/9490"}, 3
	}},
	{"founds without a vote", "Nonvoter", func(o *skiff.Options) {
		o.Nonvoter, o.Expect, o.Discover = true, 3, discover.Func(func(context.Context) ([]string, error) { return nil, nil })
	}},
	{"expects a negative number", "Expect", func(o *skiff.Options) { o.Expect = -1 }},
	{"founds and stands by", "Peers", func(o *skiff.Options) { o.Peers, o.AwaitJoin = []string{"/ip4/10.0.0.2/tcp/9490"}, true }},
	{"does not vote where it founds", "Nonvoter", func(o *skiff.Options) { o.Nonvoter = true }},
	{"does not vote, on standby", "Nonvoter", func(o *skiff.Options) { o.Nonvoter, o.AwaitJoin = true, true }},
	{"moved from nowhere", "MovedFrom", func(o *skiff.Options) { o.MovedFrom = "node-1" }},
	{"negative consensus", "ReadyVoters", func(o *skiff.Options) { o.ReadyVoters = -1 }},
	{"connections closed at once", "InactivityTimeout", func(o *skiff.Options) { o.InactivityTimeout = time.Millisecond }},

	{"heartbeat too short", "HeartbeatTimeout", func(o *skiff.Options) { o.HeartbeatTimeout = time.Millisecond }},
	{"negative heartbeat", "HeartbeatTimeout", func(o *skiff.Options) { o.HeartbeatTimeout = -time.Second }},
	{"election too short", "ElectionTimeout", func(o *skiff.Options) { o.ElectionTimeout = time.Millisecond }},
	{"election below heartbeat", "ElectionTimeout", func(o *skiff.Options) { o.ElectionTimeout = 400 * time.Millisecond }},
	{"lease too short", "LeaderLease", func(o *skiff.Options) { o.LeaderLease = time.Millisecond }},
	{"lease above heartbeat", "LeaderLease", func(o *skiff.Options) { o.LeaderLease = time.Second }},
	{"RPC timeout too short", "RPCTimeout", func(o *skiff.Options) { o.RPCTimeout = 1 }},
	{"request timeout too short", "RequestTimeout", func(o *skiff.Options) { o.RequestTimeout = 10 }}, // 10 ns instead of 10 s
	{"snapshot interval too short", "SnapshotInterval", func(o *skiff.Options) { o.SnapshotInterval = -1 }},
	{"retry wait too short", "RetryWait", func(o *skiff.Options) { o.RetryWait = time.Microsecond }},
	{"negative retry count", "RetryCount", func(o *skiff.Options) { o.RetryCount = -1 }},

	{"too many entries", "MaxAppendEntries", func(o *skiff.Options) { o.MaxAppendEntries = 1025 }},
	{"negative entries", "MaxAppendEntries", func(o *skiff.Options) { o.MaxAppendEntries = -1 }},
	{"batch too large", "MaxBatchSize", func(o *skiff.Options) { o.MaxBatchSize = 32<<20 + 1 }},
	{"value larger than a batch", "MaxValueSize", func(o *skiff.Options) { o.MaxValueSize = 16<<20 + 1 }},
	{"key larger than a batch", "MaxKeySize", func(o *skiff.Options) { o.MaxKeySize = 16<<20 + 1 }},
	{"read set too large", "MaxReadSet", func(o *skiff.Options) { o.MaxReadSet = 32<<20 + 1 }},
	{"negative read set", "MaxReadSet", func(o *skiff.Options) { o.MaxReadSet = -1 }},
	{"negative key", "MaxKeySize", func(o *skiff.Options) { o.MaxKeySize = -1 }},
	{"chunk too large", "TransferChunkSize", func(o *skiff.Options) { o.TransferChunkSize = 16<<20 + 1 }},
	{"negative block cache", "BlockCache", func(o *skiff.Options) { o.BlockCache = -1 }},
	{"transfer rate too low", "TransferRate", func(o *skiff.Options) { o.TransferRate = 1 }},
	{"negative transfer rate", "TransferRate", func(o *skiff.Options) { o.TransferRate = -1 }},
	{"negative growth", "SnapshotBytes", func(o *skiff.Options) { o.SnapshotBytes = -1 }},
	{"negative trailing bytes", "TrailingBytes", func(o *skiff.Options) { o.TrailingBytes = -1 }},
	{"negative chunk", "TransferChunkSize", func(o *skiff.Options) { o.TransferChunkSize = -1 }},
}

func state(s opt.Options) func(*skiff.Options) {
	return func(o *skiff.Options) { o.StateOptions = &s }
}

func peers(addresses ...string) func(*skiff.Options) {
	return func(o *skiff.Options) { o.Peers = addresses }
}

// TestWrongOptions checks that New returns an error with the field's name, and opens nothing.
func TestWrongOptions(t *testing.T) {
	for _, wrong := range wrongOptions {
		t.Run(wrong.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			o := skiff.Options{Dir: dir, Transport: untouched{t}}
			wrong.change(&o)
			n, err := skiff.New(ownAddress, o)
			if n != nil {
				t.Error("got a node despite invalid options")
			}
			clustertest.WantOptionError(t, err, wrong.field)
			if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the data directory: got %v, want os.ErrNotExist", err)
			}
		})
	}
}

// untouched is a transport that fails the test when it is used.
type untouched struct{ t *testing.T }

func (u untouched) Listen(context.Context, multiaddr.Multiaddr) (net.Listener, error) {
	u.t.Error("unexpected call of Listen")
	return nil, errors.ErrUnsupported
}

func (u untouched) Dial(context.Context, multiaddr.Multiaddr) (net.Conn, error) {
	u.t.Error("unexpected call of Dial")
	return nil, errors.ErrUnsupported
}

var wrongAddresses = []string{
	"", "localhost", "localhost:", "10.0.0.1:0", "0.0.0.0:9490", "[::]:9490", "10.0.0.1",
	"/ip4/10.0.0.1", "/ip4/10.0.0.1/udp/9490", "/ip4/10.0.0.300/tcp/9490",
	"/ip4/10.0.0.1/tcp/0", "/ip4/10.0.0.1/tcp/65536", "/ip4/0.0.0.0/tcp/9490", "/ip6/::/tcp/9490",
	"/dns4/two..dots/tcp/9490", "/unix", "/ip4/10.0.0.1/tcp/9490/http",
}

func TestWrongAddress(t *testing.T) {
	for _, address := range wrongAddresses {
		_, err := skiff.New(address, skiff.Options{InMemory: true, Transport: untouched{t}})
		clustertest.WantOptionError(t, err, "address")

		if address == "" {
			continue // Dial skips empty addresses in a list
		}
		_, err = skiff.Dial(clustertest.Context(t), []string{ownAddress, address}, skiff.DialOptions{Transport: untouched{t}})
		clustertest.WantOptionError(t, err, "addresses[1]")
	}
}

// TestWrongDialOptions checks the same rules for a client's options.
func TestWrongDialOptions(t *testing.T) {
	for field, o := range map[string]skiff.DialOptions{
		"RPCTimeout":     {RPCTimeout: time.Millisecond},
		"RequestTimeout": {RequestTimeout: time.Millisecond},
		"RetryWait":      {RetryWait: time.Microsecond},
		"RetryCount":     {RetryCount: -1},
		"MaxKeySize":     {MaxKeySize: -1},
		"MaxValueSize":   {MaxValueSize: 17 << 20},
		"MaxBatchSize":   {MaxBatchSize: 33 << 20},
		"MaxReadSet":     {MaxReadSet: 33 << 20},
	} {
		o.Transport = untouched{t}
		db, err := skiff.Dial(clustertest.Context(t), []string{ownAddress}, o)
		if db != nil {
			t.Errorf("%s: got a DB despite invalid options", field)
		}
		clustertest.WantOptionError(t, err, field)
	}
	for _, nobody := range [][]string{nil, {""}} {
		_, err := skiff.Dial(clustertest.Context(t), nobody, skiff.DialOptions{Transport: untouched{t}})
		clustertest.WantOptionError(t, err, "addresses")
	}
}

// TestOptionsAtTheirLimits checks that values at the limits are valid.
func TestOptionsAtTheirLimits(t *testing.T) {
	for name, change := range map[string]func(*skiff.Options){
		"only a directory":                  func(o *skiff.Options) { o.Dir = filepath.Join(t.TempDir(), "data") },
		"only memory":                       clustertest.InMemory,
		"wal":                               func(o *skiff.Options) { o.InMemory, o.LogStore = true, skiff.LogStoreWAL },
		"peers with the node's own address": func(o *skiff.Options) { o.InMemory, o.Peers = true, []string{ownAddress, "10.0.0.2:9490"} },
		"empty items between peers":         func(o *skiff.Options) { o.InMemory, o.Peers = true, []string{"", "10.0.0.2:9490", ""} },
		"join with the node's own address": func(o *skiff.Options) {
			o.InMemory, o.Join = true, []string{"10.0.0.2:9490", "10.0.0.1:9490"}
		},
		"listen on any host": func(o *skiff.Options) { o.InMemory, o.Listen = true, []string{"/ip4/0.0.0.0/tcp/0"} },
		"shortest times": func(o *skiff.Options) {
			o.InMemory = true
			for _, d := range []*time.Duration{
				&o.HeartbeatTimeout, &o.ElectionTimeout, &o.LeaderLease, &o.RPCTimeout, &o.RequestTimeout, &o.SnapshotInterval,
			} {
				*d = 10 * time.Millisecond
			}
			o.RetryWait = time.Millisecond
		},
		"largest sizes": func(o *skiff.Options) {
			o.InMemory, o.MaxAppendEntries, o.TransferChunkSize = true, 1024, 16<<20
			o.MaxKeySize, o.MaxValueSize, o.MaxBatchSize = 32<<20, 32<<20, 32<<20
			o.MaxReadSet = 32 << 20
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := skiff.Options{Transport: untouched{t}}
			change(&o)
			n, err := skiff.New(ownAddress, o)
			require.NoError(t, err)
			if n.Address() != ownAddress {
				t.Errorf("got the address %s, want %s", n.Address(), ownAddress)
			}
			if o.Dir == "" {
				return
			}
			if _, err := os.Stat(o.Dir); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("New created the data directory before Start: %v", err)
			}
		})
	}
}

// TestDefaultLimits checks the defaults: 64 KiB for a key, 8 MiB for a value, 16 MiB for a batch.
func TestDefaultLimits(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		fits := db.Put(make([]byte, 64<<10), make([]byte, 8<<20), nil)
		if fits != nil {
			t.Error(fits)
		}
		clustertest.WantTooLarge(t, "key", db.Put(make([]byte, 64<<10+1), nil, nil), "MaxKeySize")
		clustertest.WantTooLarge(t, "value", db.Put(nil, make([]byte, 8<<20+1), nil), "MaxValueSize")
		tr := clustertest.MustOpen(t, db)
		defer tr.Discard()
		require.NoError(t, tr.Put([]byte("a"), make([]byte, 8<<20), nil))
		clustertest.WantTooLarge(t, "batch", tr.Put([]byte("b"), make([]byte, 8<<20), nil), "MaxBatchSize")
	})
}

// TestAddressIsCanonical checks that two spellings of an address are the same member.
func TestAddressIsCanonical(t *testing.T) {
	for spelled, canonical := range map[string]string{
		"/dns4/Node.Example/tcp/9490":             "/dns4/node.example/tcp/9490",
		"/ip6/2001:0db8:0:0:0:0:0:1/tcp/9490":     "/ip6/2001:db8::1/tcp/9490",
		"/unix/run/skiff/../skiff/a.sock":         "/unix/run/skiff/a.sock",
		"/ip4/10.0.0.1/tcp/9490":                  "/ip4/10.0.0.1/tcp/9490",
		"/dns/NODE-1.internal.example./tcp/09490": "/dns/node-1.internal.example./tcp/9490",
	} {
		n, err := skiff.New(spelled, skiff.Options{InMemory: true})
		if err != nil {
			t.Errorf("%s: %v", spelled, err)
		} else if n.Address() != canonical {
			t.Errorf("%s became %s, want %s", spelled, n.Address(), canonical)
		}
	}
}
