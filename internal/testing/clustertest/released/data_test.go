package released_test

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// Each release has written two single-node clusters that mirror and link each other: the kind
// "clusters" of test/keepdata. They must keep working with this version. Never regenerate them: if
// this test fails, change the code.
func TestDataOfReleases(t *testing.T) {
	t.Parallel()
	for _, facts := range keptFiles(t, "facts.json") {
		dir := filepath.Dir(facts)
		t.Run(filepath.Base(dir), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) { openKeptData(t, dir) })
		})
	}
}

// keptCluster is a cluster written by a released version, together with the cursors and tokens that
// its users would have stored elsewhere.
type keptCluster struct {
	Name              string // the log store
	Address           string
	Cursor            skiff.Cursor
	Applied, Rejected skiff.Token
	AccessToken       string
	Replica           string

	records map[string]string // from its dump
	node    *skiff.Node
	db      *skiff.DB
	shop    *skiff.DB // a client with the access token
}

// keptFacts is the content of facts.json, in which a release has described its data.
type keptFacts struct {
	Time     time.Time
	Clusters []*keptCluster
}

func readFacts(t *testing.T, dir string) (facts keptFacts) {
	text, err := os.ReadFile(filepath.Join(dir, "facts.json"))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &facts))
	return facts
}

func openKeptData(t *testing.T, dir string) {
	facts := readFacts(t, dir)
	time.Sleep(time.Until(facts.Time.Add(time.Minute))) // write results expire after ten minutes
	authority, network := clustertest.NewAuthority(t), memnet.New()
	for _, c := range facts.Clusters {
		c.open(t, dir, authority, network)
		for _, part := range []struct {
			name  string
			check func(context.Context, *keptCluster) error
		}{
			{"members", keptMembers},
			{"records", keptRecords},
			{"tokens of writes", keptTokens},
			{"cursors and previous values", keptChanges},
			{"rights", keptRights}, {"placement", keptPlacement}, {"owners", keptOwners},
		} {
			if err := part.check(clustertest.Context(t), c); err != nil {
				t.Errorf("clusters of release %s with log store %s lose their %s: %v", filepath.Base(dir), c.Name, part.name, err)
			}
		}
	}
	wal, bolt := facts.Clusters[0], facts.Clusters[1]
	if err := errors.Join(keptMirror(clustertest.Context(t), wal, bolt), keptMirror(clustertest.Context(t), bolt, wal)); err != nil {
		t.Errorf("mirrors of release %s do not continue: %v", filepath.Base(dir), err)
	}
	if err := keptLink(clustertest.Context(t), wal, bolt); err != nil {
		t.Errorf("links of release %s do not continue: %v", filepath.Base(dir), err)
	}
}

// open verifies the data directory, and starts the node and a client.
func (c *keptCluster) open(t *testing.T, dir string, authority *clustertest.Authority, network *memnet.Network) {
	data := t.TempDir()
	extract(t, filepath.Join(dir, c.Name+".tar.gz"), data)
	if report, err := skiff.Check(t.Context(), data); err != nil || len(report.Problems) > 0 {
		t.Fatalf("check %s: got %v, %v, want no problems", c.Name, report.Problems, err)
	}
	c.start(t, dir, data, authority, network)
}

// start starts a node on the directory data, and a client. dir contains the cluster's dump.
func (c *keptCluster) start(t *testing.T, dir, data string, authority *clustertest.Authority, network *memnet.Network) {
	c.records = readDump(t, filepath.Join(dir, c.Name+".jsonl.gz"))
	host, _, err := net.SplitHostPort(c.Address)
	require.NoError(t, err)
	certificate := authority.Files(authority.Member([]string{host}, 24*time.Hour))
	full, err := address.Parse(c.Address)
	require.NoError(t, err)
	c.node, err = skiff.New(c.Address, skiff.Options{
		Dir:          data,
		TLS:          certificate,
		Transport:    network.Host(full.String()),
		Region:       "eu",
		Zone:         "a",
		Logger:       clustertest.Logger(),
		StateOptions: &opt.Options{WriteBuffer: 64 << 10},
	})
	require.NoError(t, err)
	require.NoError(t, c.node.Start(clustertest.Context(t)))
	t.Cleanup(func() { require.NoError(t, c.node.Stop(clustertest.Context(t))) })
	require.NoError(t, c.node.WaitReady(clustertest.Context(t)))
	c.db = c.node.DB()
	c.shop, err = skiff.Dial(clustertest.Context(t), []string{c.Address}, skiff.DialOptions{
		Transport: network.Host("shop"),
		TLS:       &skiff.TLS{CAFile: authority.CaFile},
		Token:     c.AccessToken,
	})
	if err != nil {
		t.Fatalf("an access token is refused: %v", err)
	}
	t.Cleanup(func() { require.NoError(t, c.shop.Close()) })
}

// readDump returns the records of a dump, whose keys and values are text.
func readDump(t *testing.T, file string) map[string]string {
	f, err := os.Open(file)
	require.NoError(t, err)
	defer func() { _ = f.Close() }()
	z, err := gzip.NewReader(f)
	require.NoError(t, err)
	records := map[string]string{}
	for lines := bufio.NewScanner(z); lines.Scan(); {
		var record struct{ Key, Value string }
		require.NoError(t, json.Unmarshal(lines.Bytes(), &record))
		if record.Key != "" { // the first and the last line have no key
			records[record.Key] = record.Value
		}
	}
	return records
}

// differ returns a descriptive error if got is not equal to want.
func differ[T any](what string, got, want T) error {
	if reflect.DeepEqual(got, want) {
		return nil
	}
	return fmt.Errorf("%s: %+v, want %+v", what, got, want)
}

// keptPairs returns all pairs with a key prefix. The prefix is stripped from the keys.
func keptPairs(db *skiff.DB, prefix string) (map[string]string, error) {
	all := map[string]string{}
	it := db.NewIterator(util.BytesPrefix([]byte(prefix)), nil)
	defer it.Release()
	for it.Next() {
		all[strings.TrimPrefix(string(it.Key()), prefix)] = string(it.Value())
	}
	return all, it.Error()
}

func keptMembers(_ context.Context, c *keptCluster) error {
	replica, err := address.Parse(c.Replica)
	if err != nil {
		return err
	}
	members := c.node.Stats().Peers
	return differ("the lost read replica is a member", slices.Contains(members, skiff.Member{Address: replica.String()}), true)
}

func keptRecords(ctx context.Context, c *keptCluster) error {
	all, err := keptPairs(c.db, "")
	if err != nil || !reflect.DeepEqual(all, c.records) {
		return fmt.Errorf("%d keys, and other ones or other values than the %d in the dump: %w", len(all), len(c.records), err)
	}
	_, version, err := c.db.GetVersioned(ctx, []byte("count"))
	if err == nil {
		_, err = c.db.TimeOf(ctx, version)
	}
	done, extensionErr := c.db.Extension("counter").Has([]byte("done"), nil)
	return errors.Join(err, extensionErr, differ("the extension has its key", done, true))
}

func keptTokens(ctx context.Context, c *keptCluster) error {
	_, written, err := c.db.GetVersioned(ctx, []byte("token"))
	version, resolveErr := c.db.Resolve(ctx, c.Applied)
	_, rejected := c.db.Resolve(ctx, c.Rejected)
	return errors.Join(err, resolveErr, differ("version of the applied write", version, written),
		differ("the other one was rejected", errors.Is(rejected, skiff.ErrConflict), true))
}

// keptChanges resumes a watch from the stored cursor. The watch must return the changes from both
// before and after the upgrade.
func keptChanges(ctx context.Context, c *keptCluster) error {
	if err := c.db.Put([]byte("order/3"), []byte("today"), nil); err != nil {
		return err
	}
	var changes []string
	for commit, err := range c.db.Watch(ctx, util.BytesPrefix([]byte("order/")), skiff.After(c.Cursor), skiff.WithPrevious()) {
		if err != nil {
			return err
		}
		for _, change := range commit.Changes {
			changes = append(changes, fmt.Sprintf("%s: %q to %q", change.Key, change.Previous, change.Value))
		}
		if slices.ContainsFunc(commit.Changes, func(change skiff.Change) bool { return string(change.Key) == "order/3" }) {
			break
		}
	}
	return differ("changes after the cursor", changes, []string{
		`order/1: "new" to "paid"`, `order/2: "" to "new"`, `order/2: "new" to "paid"`, `order/1: "paid" to ""`, `order/3: "" to "today"`,
	})
}

func keptRights(ctx context.Context, c *keptCluster) error {
	roles, err := c.db.Cluster().Roles(ctx)
	_, readErr := c.shop.Get([]byte("order/2"), nil)
	_, secretErr := c.shop.Get([]byte("record/0001"), nil)
	return errors.Join(err, readErr,
		differ("roles", roles, []skiff.Role{
			{Name: "root", Administer: true},
			{
				Name:   "shop",
				Read:   clustertest.Prefixes("order/", "price/"),
				Write:  clustertest.Prefixes("order/"),
				Tokens: 1,
			},
		}),
		c.shop.Put([]byte("order/4"), nil, nil),
		differ("a write without the right to it is denied", errors.Is(c.shop.Put([]byte("price/1"), nil, nil), skiff.ErrDenied), true),
		differ("a read without the right to it is denied", errors.Is(secretErr, skiff.ErrDenied), true),
		differ("changing rights is denied",
			errors.Is(c.shop.Cluster().Grant(ctx, "shop", skiff.Rights{Administer: true}), skiff.ErrDenied), true))
}

func keptPlacement(ctx context.Context, c *keptCluster) error {
	policy, err := c.db.Cluster().Placement(ctx)
	plan, planErr := c.db.Cluster().PlacementPlan(ctx)
	return errors.Join(err, planErr,
		differ("policy", policy, skiff.Placement{
			Voters:       5,
			Survive:      skiff.SurviveZone,
			Prefer:       []string{"eu", "us"},
			ReplaceAfter: 20 * time.Second,
			RemoveAfter:  time.Hour,
		}),
		differ("the leader has no plan", reflect.DeepEqual(plan, skiff.PlacementPlan{}), false))
}

func keptOwners(ctx context.Context, c *keptCluster) error {
	b := new(leveldb.Batch)
	b.Put([]byte("owned/1"), []byte("w"))
	_, err := c.db.WriteIf(ctx, b, c.db.Owners().Also(nil, skiff.IfValue([]byte("owned/"), []byte("somebody"))))
	return errors.Join(err,
		differ("a write of somebody else is refused", errors.Is(c.db.Write(b, nil), skiff.ErrReadOnly), true))
}

// keptMirror resumes a mirror, which must copy only the changes since its last run.
func keptMirror(ctx context.Context, source, target *keptCluster) error {
	readOnly := target.db.Put([]byte("copy/other"), nil, nil)
	var last mirror.Status
	err := mirror.Run(ctx, source.db, mirror.Cluster(target.db), mirror.Options{
		Prefix:     []byte("price/"),
		Into:       []byte("copy/"),
		Once:       true,
		OnProgress: func(s mirror.Status) { last = s },
	})
	copied, copyErr := keptPairs(target.db, "copy/")
	return errors.Join(err, copyErr,
		differ("the copy is read-only", errors.Is(readOnly, skiff.ErrReadOnly), true),
		differ("keys that were copied now", last.Keys, 2),
		differ("the copy", copied, map[string]string{"changed": "after", "same": "before"}))
}

// keptLink resumes a link that is stored in cluster a. Each cluster has changed keys whose previous
// state the other cluster knew, so those changes must not count as conflicts.
func keptLink(ctx context.Context, a, b *keptCluster) error {
	ctx, stop := context.WithCancel(ctx)
	served := make(chan error, 1)
	go func() {
		served <- link.Serve(ctx, a.node, func(_ context.Context, nodes []string) (*skiff.DB, error) {
			return b.node.DB(), differ("addresses of the partner", nodes, []string{b.Address})
		}, clustertest.Logger())
	}()

	want := map[string]string{"changed": "after", "both": "won"}
	var err error
	for wait := time.Second; wait < time.Minute; wait *= 2 {
		time.Sleep(wait)
		inA, errA := keptPairs(a.db, "shared/")
		inB, errB := keptPairs(b.db, "shared/")
		if err = errors.Join(errA, errB,
			differ("the first cluster has", inA, want),
			differ("the second cluster has", inB, want)); err == nil {
			break
		}
	}

	partners, partnersErr := link.Partners(ctx, a.db)
	var lost []string
	for conflict, conflictErr := range link.Conflicts(ctx, a.db, false) {
		err = errors.Join(err, conflictErr)
		lost = append(lost, fmt.Sprintf("%s=%s", conflict.Key, conflict.Lost.Value))
	}
	for i := range partners {
		err = errors.Join(err, differ("what is wrong with the partner", partners[i].Error, ""))
	}

	stop()
	if stopped := <-served; !errors.Is(stopped, context.Canceled) {
		err = errors.Join(err, stopped)
	}
	return errors.Join(err, partnersErr, differ("conflicts", lost, []string{"shared/both=lost"}))
}
