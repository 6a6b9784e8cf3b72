package matrix_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// handle is a kind of derived handle, and how it differs from the plain one.
type handle struct {
	name   string
	derive func(t *testing.T, db *skiff.DB) *skiff.DB

	refusesWrites bool
	refusesReads  bool
	expires       bool // its keys are deleted after ttl
	dropsTTL      bool // is derived from a handle whose keys expire
	everywhere    bool // its writes wait for all voters
	stale         bool // its reads need no leader
}

var handles = []handle{
	{name: "plain", derive: func(_ *testing.T, db *skiff.DB) *skiff.DB { return db }},
	{name: "StaleReads", derive: with((*skiff.DB).WithConsistency, skiff.StaleReads), stale: true},
	{name: "LeaseReads", derive: with((*skiff.DB).WithConsistency, skiff.LeaseReads)},
	{name: "InBackground", derive: func(_ *testing.T, db *skiff.DB) *skiff.DB { return db.InBackground() }},
	{name: "canceled context", derive: withCanceledContext}, // the context of the call replaces it
	{name: "While true", derive: with((*skiff.DB).While, skiff.IfAbsent([]byte("absent")))},
	{name: "While false", derive: with((*skiff.DB).While, skiff.IfPresent([]byte("absent"))), refusesWrites: true},
	{name: "As writer", derive: with((*skiff.DB).As, "writer")},
	{name: "As reader", derive: with((*skiff.DB).As, "reader"), refusesWrites: true},
	{name: "As stranger", derive: with((*skiff.DB).As, "stranger"), refusesWrites: true, refusesReads: true},
	{name: "CommitAll", derive: func(_ *testing.T, db *skiff.DB) *skiff.DB { return db.WithCommit(skiff.CommitAll) }, everywhere: true},
	{name: "WithTTL", derive: with((*skiff.DB).WithTTL, ttl), expires: true},
	{name: "WithoutTTL", derive: func(_ *testing.T, db *skiff.DB) *skiff.DB { return db.WithTTL(ttl).WithoutTTL() }, dropsTTL: true},
	{name: "lease", derive: withLease, expires: true},
	{name: "unknown lease", derive: func(_ *testing.T, db *skiff.DB) *skiff.DB { return db.Leases().DB(1) }, refusesWrites: true},
	{name: "SetReadOnly", derive: readOnly, refusesWrites: true},
}

func with[T any](option func(*skiff.DB, T) *skiff.DB, value T) func(*testing.T, *skiff.DB) *skiff.DB {
	return func(_ *testing.T, db *skiff.DB) *skiff.DB { return option(db, value) }
}

func withCanceledContext(t *testing.T, db *skiff.DB) *skiff.DB {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return db.WithContext(ctx)
}

func withLease(t *testing.T, db *skiff.DB) *skiff.DB {
	lease, err := db.Leases().Grant(t.Context(), ttl)
	require.NoError(t, err)
	return db.Leases().DB(lease.ID)
}

func readOnly(t *testing.T, db *skiff.DB) *skiff.DB {
	require.NoError(t, db.SetReadOnly())
	return db
}

const (
	ttl       = 15 * time.Second      // longer than all writes of a test take
	linkDelay = time.Millisecond      // one way
	slowDelay = 10 * time.Millisecond // from the leader to the slow voter
)

// fixture is a cluster of three with access control, and the kind of handle under test.
type fixture struct {
	t       *testing.T
	cluster *skifftest.Cluster
	handle  handle
	remote  bool // derives the handle from a client instead of a node's DB

	leader, follower, slowVoter int

	model    *skiff.DB // the plain handle of the leader
	prefixes int       // number of prefixes in use
}

// forEachHandle runs test on the fake clock for each kind of handle, of a node and of a client.
func forEachHandle(t *testing.T, test func(*fixture)) {
	for _, h := range handles {
		for _, via := range []string{"node", "client"} {
			t.Run(h.name+"/"+via, func(t *testing.T) {
				if h.name != "plain" && h.name != "StaleReads" && h.name != "As reader" {
					testmode.OnlyFull(t)
				}
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { test(newFixture(t, h, via == "client")) })
			})
		}
	}
}

func newFixture(t *testing.T, h handle, remote bool) *fixture {
	c := skifftest.New(t, 3, skifftest.WithTLS())
	c.SetLinks(skifftest.Link{Delay: linkDelay})
	leader := c.WaitLeader()
	f := &fixture{
		t:         t,
		cluster:   c,
		handle:    h,
		remote:    remote,
		model:     c.Node(leader).DB(),
		leader:    leader,
		follower:  (leader + 1) % 3,
		slowVoter: (leader + 2) % 3,
	}
	t.Cleanup(func() { f.model.Close() }) // stops the keep-alives of its leases
	all := [][]byte{nil}
	f.grant("stranger", skiff.Rights{Read: [][]byte{[]byte("elsewhere/")}})
	f.grant("reader", skiff.Rights{Read: all})
	f.grant("writer", skiff.Rights{Read: all, Write: all})
	f.grant("client", skiff.Rights{Read: all, Write: all, Administer: true})
	c.SetLink(leader, f.slowVoter, skifftest.Link{Delay: slowDelay})
	return f
}

func (f *fixture) grant(role string, r skiff.Rights) {
	require.NoError(f.t, f.model.Cluster().Grant(f.t.Context(), role, r))
}

// open returns the handle under test, which uses only this node.
func (f *fixture) open(node int) *skiff.DB {
	f.cluster.Settle(node)
	db := f.connect(node)
	f.t.Cleanup(func() { db.Close() })
	return f.handle.derive(f.t, db)
}

func (f *fixture) connect(node int) *skiff.DB {
	c := f.cluster
	if !f.remote {
		return c.Node(node).DB()
	}
	options := skiff.DialOptions{Transport: c.Transport("app"), TLS: c.TLS("client"), Pin: true}
	db, err := skiff.Dial(f.t.Context(), []string{c.Address(node)}, options)
	require.NoError(f.t, err)
	return db
}

// newPrefix returns a prefix with one row, "k", whose value is 1. The row was acknowledged just
// now, so the followers have not applied it yet.
func (f *fixture) newPrefix() prefix {
	f.prefixes++
	p := prefix{name: fmt.Sprint(f.prefixes, "/")}
	var err error
	p.version, err = f.model.PutIfAbsent(f.t.Context(), p.key("k"), []byte("1"))
	require.NoError(f.t, err)
	return p
}

// prefix is the key range of one call.
type prefix struct {
	name    string
	version uint64 // of the row "k"
}

func (p prefix) key(row string) []byte { return []byte(p.name + row) }
func (p prefix) keys() *util.Range     { return util.BytesPrefix(p.key("")) }

// call holds the arguments of an operation.
type call struct {
	prefix
	ctx context.Context
	db  *skiff.DB
}

func (c call) table() *table.Table[string, int] { return table.New[string, int](c.db, c.name) }

// expiring returns a table with WithExpiry. Rows with one value have expired; others have no deadline.
func (c call) expiring(expired int) *table.Table[string, int] {
	return c.table().WithExpiry(func(value int) (deadline time.Time) {
		if value == expired {
			return time.Unix(1, 0)
		}
		return deadline
	})
}

// bound returns the handle for goleveldb's methods, which take no context.
func (c call) bound() *skiff.DB { return c.db.WithContext(c.ctx) }

var allRows = table.Range[string]{}
