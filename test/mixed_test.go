package test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/test/cluster"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// A cluster bootstrapped by a released version is upgraded node by node, with some downgrades in
// between, while clients of both versions write and watch. No client gets an error, loses a write,
// or misses a change, and idle watches keep getting progress notifications.
func TestUpgradeOfReleasedStates(t *testing.T) {
	t.Parallel()
	m := bootstrapMixed(t, "--snapshot-bytes", "200000", "--trailing-bytes", "1000000")
	writeMegabytes(t, m.Client(), 4) // truncates the Raft log, so a node without data needs a snapshot transfer
	m.startClients()

	m.upgradeAndDowngrade()
	m.upgradeLast()
	m.wantNothingLost()
	m.useOldCommand()
}

// Clients of both versions write, read and watch documents during a rolling upgrade, and see only
// plain bytes. No leader compresses a value before the last member can read it.
func TestUpgradeUnderWritesOfDocuments(t *testing.T) {
	t.Parallel()
	m := bootstrapMixed(t)
	m.startClients("-documents")

	for i := range 2 {
		m.SwapBinary(i, currentVersion)
		m.lead(i)
		m.work("with node %d upgraded and leading", i)
	}
	if keys := clustertest.CompressedKeys(t, m.DB(1)); keys != "" {
		t.Errorf("beside a node of %s, these keys are compressed: %.200s", m.release, keys)
	}

	m.upgradeLast()
	m.crash(1)
	m.wantNothingLost()
	if clustertest.CompressedKeys(t, m.DB(1)) == "" {
		t.Error("after the upgrade, no key is compressed")
	}
}

// mixed is a cluster whose nodes run either a released version or the current version.
type mixed struct {
	*cluster.Cluster
	t       *testing.T
	sources string // directory of the released sources
	old     string // path of the released command
	release string
	clients []*client
}

// bootstrapMixed bootstraps a cluster of the latest release, with further flags of skiff serve.
func bootstrapMixed(t *testing.T, flags ...string) *mixed {
	m := &mixed{
		t:       t,
		sources: released.Sources(t, released.Supported),
		old:     filepath.Join(t.TempDir(), "skiff"),
		release: released.Supported.Name,
	}
	require.NoError(t, process.BuildWithin(m.sources, "", m.old))

	m.Cluster = cluster.New(t, cluster.Options{Command: m.old, Flags: append(flags, "--heartbeat-timeout", "300ms")})
	return m
}

// startClients starts a client of each version, with flags of test/client.
func (m *mixed) startClients(flags ...string) {
	m.t.Helper()
	programs := m.t.TempDir()
	oldClient, newClient := filepath.Join(programs, "old"), filepath.Join(programs, "new")
	require.NoError(m.t, process.BuildWithin(m.sources, "client", oldClient))
	require.NoError(m.t, process.Build(".", "./client", newClient))

	addresses := []string{m.Address(0), m.Address(1), m.Address(2)}
	m.clients = []*client{
		startClient(m.t, append([]string{oldClient}, flags...), m.release, addresses...),
		startClient(m.t, append([]string{newClient}, flags...), "today", addresses...),
	}
}

// DB returns a handle of a node, which must be running.
func (m *mixed) DB(i int) *skiff.DB {
	m.t.Helper()
	db := m.Cluster.DB(i)
	if db == nil {
		m.t.Fatalf("node %d is down", i)
	}
	return db
}

// work waits until all clients have made progress.
func (m *mixed) work(during string, args ...any) {
	m.t.Helper()
	for _, c := range m.clients {
		c.more(fmt.Sprintf(during, args...), 10)
	}
}

// notify waits until the idle watches of all clients have got progress notifications. It is called
// while all nodes have the same version, so it does not matter which node serves a watch.
func (m *mixed) notify(during string) {
	m.t.Helper()
	for _, c := range m.clients {
		c.moreNotifications(during, 3)
	}
}

// lead makes a node the leader.
func (m *mixed) lead(i int) {
	m.t.Helper()
	for ctx := testmode.Context(m.t); m.Leader() != i; {
		if ctx.Err() != nil {
			m.t.Fatalf("node %d does not become the leader", i)
		}
		m.Transfer(i)
		m.work("while node %d is to lead", i)
	}
}

// crash makes a node the leader, and kills it. It restarts the node after the failover.
func (m *mixed) crash(i int) {
	m.t.Helper()
	m.lead(i)
	m.Kill(i)
	m.work("after the leader's crash")
	m.Restart(i)
	m.Settle(i)
}

// wipe restarts a node with an empty disk and the given binary. The node gets all data from the
// leader.
func (m *mixed) wipe(i int, command string) {
	m.t.Helper()
	received := m.Await(i, func(e cluster.Event) bool { return e.Event == skiff.KindSnapshotReceived })
	m.Stop(i)
	m.Wipe(i)
	m.SwapBinary(i, command)
	m.Wait(received, "node %d receives a snapshot from node %d", i, m.Leader())
}

// readBusily makes a current-version leader use probe connections, which its released-version
// followers must serve.
func (m *mixed) readBusily(leader int) {
	m.t.Helper()
	db, key := m.DB(leader), []byte("read busily")
	for i := range 2000 {
		want := fmt.Sprint(i / 100)
		if i%100 == 0 {
			require.NoError(m.t, db.Put(key, []byte(want), nil))
		}
		if got, err := db.Get(key, nil); err != nil || string(got) != want {
			m.t.Fatalf("read %d: %q, %v, want %q", i, got, err, want)
		}
	}
}

// getMany reads a full, an empty and an absent key.
func (m *mixed) getMany() {
	m.t.Helper()
	db, full, empty := m.DB(0), []byte("many full"), []byte("many empty")
	require.NoError(m.t, errors.Join(db.Put(full, full, nil), db.Put(empty, nil, nil)))
	got, err := db.GetMany(testmode.Context(m.t), full, empty, []byte("many absent"))
	if want := [][]byte{full, {}, nil}; !reflect.DeepEqual(got, want) {
		m.t.Errorf("got %#v, %v, want %#v", got, err, want)
	}
}

// useTable makes the calls at node 0 that open a view together with its first read.
func (m *mixed) useTable(name string) {
	m.t.Helper()
	ctx := testmode.Context(m.t)
	rows := table.New[string, int](m.DB(0), name)
	for _, key := range []string{"a", "b", "b", "c"} {
		_, err := rows.Update(ctx, key, func(n int, _ bool) (int, error) { return n + 1, nil })
		require.NoError(m.t, err)
	}

	want := []table.Row[string, int]{{Key: "c", Value: 1}, {Key: "b", Value: 2}}
	var scanned []table.Row[string, int]
	for row, err := range rows.Scan(ctx, table.Range[string]{Reverse: true, Limit: 2}) {
		require.NoError(m.t, err)
		scanned = append(scanned, row)
	}
	if !reflect.DeepEqual(scanned, want) {
		m.t.Errorf("Scan of %q: got %v, want %v", name, scanned, want)
	}

	if got, err := rows.GetMany(ctx, "c", "absent", "b"); !reflect.DeepEqual(got, want) {
		m.t.Errorf("GetMany of %q: got %v, %v, want %v", name, got, err, want)
	}
	if got, err := rows.Count(ctx, table.Range[string]{}); got != 3 {
		m.t.Errorf("Count of %q: got %d, %v, want 3", name, got, err)
	}
}

const currentVersion = "" // selects the current version's binary

// upgradeAndDowngrade upgrades nodes 0 and 1, and temporarily downgrades node 0. Node 2 keeps the
// released version, so the feature level does not rise.
func (m *mixed) upgradeAndDowngrade() {
	m.t.Helper()
	m.work("with nodes of %s", m.release)
	m.notify("with nodes of " + m.release)
	m.getMany()
	m.useTable("released ")
	m.importRows("imported ")

	m.lead(2)
	m.wipe(0, currentVersion)
	m.work("with a node of today that follows nodes of %s", m.release)
	m.callWithIDs(1)

	m.lead(0)
	m.work("with a leader of today and followers of %s", m.release)
	m.readBusily(0)
	m.callWithIDs(1)
	m.useTable("upgraded ")
	m.commitRangeTransactions()

	m.SwapBinary(1, currentVersion)
	m.crash(0) // node 1 polls the released node
	m.wipe(2, m.old)
	m.lead(2)
	m.work("with a leader of %s and followers of today", m.release)

	m.writeInBackground()
	m.SwapBinary(0, m.old)
	m.lead(0)
	m.work("with a node that went back to %s and leads", m.release)
	m.useTable("downgraded ")
	m.SwapBinary(0, currentVersion)

	level := m.stats(2).SupportedLevel
	for _, i := range m.Members() {
		if got := m.stats(i).FeatureLevel; got != level {
			m.t.Errorf("node %d is at feature level %d, while a member of %s supports %d", i, got, m.release, level)
		}
	}
	cursor := m.cursor(0)
	if out, err := exec.Command(m.old, "watch", "--after", cursor, "--limit", "1", "--node", m.Address(2)).CombinedOutput(); err != nil {
		m.t.Errorf("skiff watch of %s cannot continue at %s, which a node of today has returned: %v: %s", m.release, cursor, err, out)
	}
}

// writeInBackground makes background (low-priority) writes, from a client and through a
// current-version follower, while other clients write.
func (m *mixed) writeInBackground() {
	m.t.Helper()
	for name, db := range map[string]*skiff.DB{"client": m.Client(), "follower": m.DB(0)} {
		db = db.WithContext(testmode.Context(m.t))
		for i := range 20 {
			key, value := []byte("background "+name), fmt.Append(nil, i) // with "/" it would be a key of m.clients
			if err := db.InBackground().Put(key, value, nil); err != nil {
				m.t.Fatalf("write %d in the background by the %s, with a leader of %s: %v", i, name, m.release, err)
			}
			if got, err := db.Get(key, nil); err != nil || !bytes.Equal(got, value) {
				m.t.Fatalf("after write %d in the background by the %s, with a leader of %s: %q, %v, want %q",
					i, name, m.release, got, err, value)
			}
		}
	}
}

// cursor returns a cursor from a node.
func (m *mixed) cursor(i int) string {
	m.t.Helper()
	for commit, err := range m.DB(i).Watch(testmode.Context(m.t), nil) {
		if err != nil {
			m.t.Fatalf("watch at node %d: %v", i, err)
		}
		return string(commit.Cursor)
	}
	return ""
}

// upgradeLast upgrades the last released-version node, and waits until the feature level has risen.
func (m *mixed) upgradeLast() {
	m.t.Helper()
	before := m.stats(0).FeatureLevel
	m.SwapBinary(2, currentVersion)

	for _, i := range m.Members() {
		for ctx := testmode.Context(m.t); ; m.work("while the feature level rises") {
			stats := m.stats(i)
			if stats.FeatureLevel == stats.SupportedLevel {
				m.t.Logf("node %d was at feature level %d, and is at level %d", i, before, stats.FeatureLevel)
				break
			}
			if ctx.Err() != nil {
				m.t.Fatalf("node %d stays at feature level %d, and supports %d", i, stats.FeatureLevel, stats.SupportedLevel)
			}
		}
	}

	m.lead(1)
	m.work("with nodes of today")
	m.notify("with nodes of today")
}

func (m *mixed) stats(i int) skiff.Stats {
	m.t.Helper()
	stats, err := m.DB(i).NodeStats(testmode.Context(m.t))
	if err != nil {
		m.t.Fatalf("stats of node %d: %v", i, err)
	}
	return stats
}

// wantNothingLost stops the clients, and compares their writes and watch results with the data on
// each node.
func (m *mixed) wantNothingLost() {
	m.t.Helper()
	increments := 0
	for _, c := range m.clients {
		c.stop()
		increments += c.wrote
	}
	if count, err := m.Client().Get([]byte("count"), nil); err != nil || string(count) != fmt.Sprint(increments) {
		m.t.Errorf("the counter is %s after %d increments, %v", count, increments, err)
	}

	require.NoError(m.t, m.Client().Put([]byte("end"), nil, nil))
	for _, watcher := range m.clients {
		watcher.end()
		for _, writer := range m.clients {
			if watcher.saw[writer.name] != writer.wrote {
				m.t.Errorf("the client of %s has seen %d of the %d writes of the client of %s",
					watcher.name, watcher.saw[writer.name], writer.wrote, writer.name)
			}
		}
	}

	m.t.Logf("%d increments; if nodes differ, an entry of the log changes the state in another way than in %s", increments, m.release)
	wantSameState(m.t, m.Cluster)
}

// useOldCommand runs the released CLI against current-version nodes, and checks fields that scripts
// read.
func (m *mixed) useOldCommand() {
	m.t.Helper()
	for _, test := range []struct {
		args  []string
		field string
		want  any
	}{
		{[]string{"put", "cli", "v"}, "", nil},
		{[]string{"get", "cli", "-o", "json"}, "value", "v"},
		{[]string{"scan", "--prefix", "cli", "-o", "jsonl"}, "key", "cli"},
		{[]string{"txn", "if cli value v", "put cli w", "-o", "json"}, "version", nil},
		{[]string{"stats", "-o", "jsonl"}, "address", m.Address(0)},
		{[]string{"peers", "-o", "jsonl"}, "voter", true},
		{[]string{"checksum", "-o", "jsonl"}, "address", m.Address(0)},
		{[]string{"leader", "-o", "json"}, "leader", m.Address(m.Leader())},
		{[]string{"dump"}, "skiff_dump", nil},
	} {
		out, err := exec.Command(m.old, append(test.args, "--node", m.Address(0))...).CombinedOutput()
		if err != nil {
			m.t.Errorf("skiff %q of %s fails on nodes of today: %v: %s", test.args, m.release, err, out)
			continue
		}
		if test.field == "" {
			continue
		}
		var object map[string]any
		err = json.NewDecoder(bytes.NewReader(out)).Decode(&object)
		if got, has := object[test.field]; err != nil || !has || test.want != nil && got != test.want {
			m.t.Errorf("skiff %q of %s prints %.300s on nodes of today: %s is %v, want %v; %v",
				test.args, m.release, out, test.field, got, test.want, err)
		}
	}
}
