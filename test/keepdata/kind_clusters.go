package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

func init() { generators["clusters"] = writeClusters }

// Cluster holds the facts about one of the clusters.
type Cluster struct {
	Name    string // name of the data directory, and of the log store
	Address string

	Cursor            skiff.Cursor // before the changes in [Cluster.changeOrders]
	Applied, Rejected skiff.Token
	AccessToken       string // of the role shop
	Replica           string // address of the lost read replica

	tls  *skiff.TLS // required for access control
	node *skiff.Node
}

// writeClusters creates a single-node cluster for each log store, with a dump and a backup. The
// clusters have the core's data, and they mirror and link each other.
func writeClusters(ctx context.Context, s *sample) error {
	tls, err := s.certificates(ctx)
	if err != nil {
		return err
	}

	wal := &Cluster{Name: string(skiff.LogStoreWAL), tls: tls}
	bolt := &Cluster{Name: string(skiff.LogStoreBolt), tls: tls}
	clusters := []*Cluster{wal, bolt}
	s.facts["Clusters"] = clusters

	for _, c := range clusters {
		if err := c.start(ctx, s.path(c.Name)); err != nil {
			return fmt.Errorf("start %s: %w", c.Name, err)
		}
		if err := c.fill(ctx); err != nil {
			return fmt.Errorf("fill %s: %w", c.Name, err)
		}
	}

	if err := connect(ctx, wal, bolt); err != nil {
		return fmt.Errorf("connect the clusters: %w", err)
	}

	return errors.Join(
		wal.run(ctx, s, "dump", "wal.jsonl.gz", "--gzip"),
		bolt.run(ctx, s, "dump", "bolt.jsonl.gz", "--gzip"),
		wal.run(ctx, s, "backup", "wal.skiff"))
}

func (c *Cluster) start(ctx context.Context, dir string) (err error) {
	if c.Address, err = freeAddress(); err != nil {
		return err
	}

	c.node, err = startNode(ctx, c.Address, skiff.Options{
		Dir:    dir,
		TLS:    c.tls,
		Region: "eu",
		Zone:   "a",
		Storage: skiff.Storage{
			LogStore:     skiff.LogStore(c.Name),
			StateOptions: &opt.Options{WriteBuffer: 64 << 10}, // keeps the archives small
		},
	})
	return err
}

// run runs the skiff command against the cluster.
func (c *Cluster) run(ctx context.Context, s *sample, args ...string) error {
	return s.run(ctx, append(args,
		"--node", c.Address, "--tls-ca", c.tls.CAFile, "--tls-cert", c.tls.CertFile, "--tls-key", c.tls.KeyFile)...)
}

// fill writes the data of a single cluster. TestDataOfReleases checks each part.
func (c *Cluster) fill(ctx context.Context) error {
	db := c.node.DB().WithContext(ctx)
	for _, part := range []struct {
		name string
		fill func(context.Context, *skiff.DB) error
	}{
		{"rights", c.grant}, // needs all members
		{"membership", c.admit},
		{"records", c.writeRecords},
		{"placement", place},
		{"owners", own},
		{"orders", c.changeOrders},
		{"tokens", c.loseAnswers},
	} {
		if err := part.fill(ctx, db); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	return nil
}

// admit adds a read replica and kills it, so that the saved data has a lost member.
func (c *Cluster) admit(ctx context.Context, _ *skiff.DB) (err error) {
	if c.Replica, err = freeAddress(); err != nil {
		return err
	}

	replica, err := startNode(ctx, c.Replica, skiff.Options{
		TLS:      c.tls,
		InMemory: true,
		Join:     []string{c.Address},
		Nonvoter: true,
	})
	if err != nil {
		return err
	}
	return kill(replica)
}

// writeRecords writes enough records to create table files, with deletions, a snapshot, and a
// transaction that reads a range.
func (c *Cluster) writeRecords(ctx context.Context, db *skiff.DB) error {
	for i := range 300 {
		key := fmt.Appendf(nil, "record/%04d", i)
		if err := db.Put(key, fmt.Appendf(nil, "%d%s", i, strings.Repeat("x", i*i%5000)), nil); err != nil {
			return err
		}
		if i%10 == 0 {
			if err := db.Delete(key, nil); err != nil {
				return err
			}
		}
		if i == 200 {
			if err := c.node.Snapshot(ctx); err != nil {
				return err
			}
		}
	}

	return db.Update(ctx, func(tx *skiff.Tx) error {
		records := tx.NewIterator(nil)
		defer records.Release()
		n := 0
		for records.Next() {
			n++
		}
		return errors.Join(
			records.Error(),
			tx.Put([]byte("count"), fmt.Append(nil, n)),
			tx.Extension("counter").Put([]byte("done"), nil),
		)
	})
}

func (c *Cluster) grant(ctx context.Context, db *skiff.DB) (err error) {
	order, price := []byte("order/"), []byte("price/")
	err = errors.Join(
		db.Cluster().Grant(ctx, "root", skiff.Rights{Administer: true}),
		db.Cluster().Grant(ctx, "shop", skiff.Rights{Read: [][]byte{order, price}, Write: [][]byte{order}}))
	if err == nil {
		c.AccessToken, err = db.Cluster().NewToken(ctx, "shop")
	}
	return err
}

func place(ctx context.Context, db *skiff.DB) error {
	return db.Cluster().SetPlacement(ctx, skiff.Placement{
		Voters:       5,
		Survive:      skiff.SurviveZone,
		Prefer:       []string{"eu", "us"},
		ReplaceAfter: 20 * time.Second,
		RemoveAfter:  time.Hour,
	})
}

func own(_ context.Context, db *skiff.DB) error {
	return errors.Join(
		db.Put([]byte("owned/1"), []byte("v"), nil),
		db.Owners().Put([]byte("owned/"), []byte("somebody"), nil),
	)
}

// changeOrders saves a cursor, and then writes changes whose previous values are kept.
func (c *Cluster) changeOrders(ctx context.Context, db *skiff.DB) error {
	err := errors.Join(
		db.Cluster().KeepPrevious(ctx, []byte("order/")),
		db.Put([]byte("order/1"), []byte("new"), nil))
	if err != nil {
		return err
	}

	snapshot, err := db.GetSnapshot()
	if err != nil {
		return err
	}
	defer snapshot.Release()
	if c.Cursor, err = snapshot.Cursor(ctx); err != nil {
		return err
	}

	both := new(leveldb.Batch)
	both.Put([]byte("order/2"), []byte("paid"))
	both.Delete([]byte("order/1"))
	return errors.Join(
		db.Put([]byte("order/1"), []byte("paid"), nil),
		db.Put([]byte("order/2"), []byte("new"), nil),
		db.Write(both, nil))
}

// loseAnswers makes two writes with an unknown outcome. One is applied, and the other is rejected.
func (c *Cluster) loseAnswers(ctx context.Context, db *skiff.DB) (err error) {
	b := new(leveldb.Batch)
	b.Put([]byte("token"), []byte("applied"))
	if c.Applied, err = loseAnswer(ctx, db, nil, func(ctx context.Context) error {
		_, err := db.WriteIf(ctx, b)
		return err
	}); err != nil {
		return err
	}

	c.Rejected, err = loseAnswer(ctx, db, skiff.ErrConflict, func(ctx context.Context) error {
		_, err := db.WriteIf(ctx, b, skiff.IfAbsent([]byte("token")))
		return err
	})
	return err
}

// loseAnswer repeats a write with a growing timeout, until the timeout is too short for the reply,
// but the write still has the wanted result. It returns the token of that write.
func loseAnswer(ctx context.Context, db *skiff.DB, want error, write func(context.Context) error) (skiff.Token, error) {
	for timeout := time.Duration(0); ctx.Err() == nil; timeout = (timeout + 10*time.Microsecond) % (20 * time.Millisecond) {
		short, cancel := context.WithTimeout(ctx, timeout)
		err := write(short)
		cancel()

		var lost *skiff.Error
		if !errors.Is(err, skiff.ErrUnknownOutcome) || !errors.As(err, &lost) {
			continue
		}
		if _, err := db.Resolve(ctx, lost.Token); errors.Is(err, want) {
			return lost.Token, nil
		}
	}
	return "", fmt.Errorf("no answer was lost: %w", ctx.Err())
}

// connect sets up mirrors and a link between the clusters, and then changes both clusters, so that
// a later version has to resume the replication.
func connect(ctx context.Context, wal, bolt *Cluster) error {
	a, b := wal.node.DB().WithContext(ctx), bolt.node.DB().WithContext(ctx)
	shared := []byte("shared/")
	err := errors.Join(
		link.SetPartner(ctx, a, link.Partner{Name: "bolt", Nodes: []string{bolt.Address}, Prefix: shared}),
		a.Put([]byte("shared/changed"), []byte("before"), nil),
		b.Put([]byte("shared/deleted"), []byte("before"), nil),
		link.Sync(ctx, a, b, link.Options{Prefix: shared}),
		a.Put([]byte("shared/both"), []byte("lost"), nil),
		b.Put([]byte("shared/both"), []byte("won"), nil),
		link.Sync(ctx, a, b, link.Options{Prefix: shared}),
		a.Delete([]byte("shared/deleted"), nil),
		b.Put([]byte("shared/changed"), []byte("after"), nil),
	)

	for _, way := range []struct{ source, target *skiff.DB }{{a, b}, {b, a}} {
		err = errors.Join(err,
			way.source.Put([]byte("price/changed"), []byte("before"), nil),
			way.source.Put([]byte("price/deleted"), []byte("before"), nil),
			way.source.Put([]byte("price/same"), []byte("before"), nil),
			mirror.Run(ctx, way.source, mirror.Cluster(way.target), mirror.Options{
				Prefix: []byte("price/"),
				Into:   []byte("copy/"),
				Once:   true,
			}),
			way.source.Put([]byte("price/changed"), []byte("after"), nil),
			way.source.Delete([]byte("price/deleted"), nil))
	}
	return err
}
