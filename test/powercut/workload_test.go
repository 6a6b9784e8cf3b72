package powercut

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/outbox"
)

// boot describes one run of the workload.
type boot struct {
	Dirs, Addresses []string // by node
	Store           skiff.LogStore
	Join            bool   // the other nodes join the first one, instead of bootstrapping with it
	Backlog         bool   // the last node stops and starts during the writes, so that the leader keeps a backlog
	Outbox          string // if set, the writers use an outbox in this directory

	Recover     bool   // recover the first directory before the start
	RestoreFrom string // restore this backup into the first directory before the start
	BackupTo    string // write a backup to this file before the stop

	Acknowledged counts
	ClusterID    string // if set, the ID that the cluster must have
	Writes       uint64 // per writer, before a graceful stop
}

// report is a line of the workload's standard output, in JSON. One of its parts is set.
type report struct {
	Writer int    `json:",omitempty"`
	Count  uint64 `json:",omitempty"` // the writer's acknowledged writes

	Created  string `json:",omitempty"` // the cluster ID, once the recovery or restore is complete
	Verified bool   `json:",omitempty"` // all earlier writes are there, and new ones begin
	Replayed bool   `json:",omitempty"` // a node has caught up from the leader's backlog
	Failure  string `json:",omitempty"`
}

func (r report) send() { _ = json.NewEncoder(os.Stdout).Encode(r) }

// must ends the workload with a report if err is not nil.
func must(err error, what string) {
	if err != nil {
		report{Failure: what + ": " + err.Error()}.send()
		os.Exit(1)
	}
}

// runWorkload is the main function of a workload process.
func runWorkload(argument string) {
	var b boot
	must(json.Unmarshal([]byte(argument), &b), "read the argument")
	ctx := context.Background() // the test kills a workload that hangs
	for _, dir := range b.Dirs {
		must(checkDir(ctx, dir), "check "+dir)
	}
	must(b.createCluster(ctx), "create the cluster")
	nodes := make([]*skiff.Node, len(b.Dirs))
	inParallel(len(nodes), func(i int) { nodes[i] = b.startNode(ctx, i) })
	if b.Outbox != "" {
		b.useOutbox(ctx, nodes[0])
	} else {
		b.useNodes(ctx, nodes)
	}
	if b.BackupTo != "" {
		must(writeBackup(ctx, nodes[0], b.BackupTo), "back up")
	}
	inParallel(len(nodes), func(i int) { must(nodes[i].Stop(ctx), "stop") })
}

func inParallel(n int, do func(i int)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { do(i) })
	}
	all.Wait()
}

func isDataDir(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "skiff.json"))
	return !errors.Is(err, fs.ErrNotExist)
}

// checkDir returns an error if "skiff check" takes the traces of a power cut for damage.
func checkDir(ctx context.Context, dir string) error {
	if !isDataDir(dir) {
		return nil
	}
	result, err := skiff.Check(ctx, dir)
	for _, p := range result.Problems {
		if !p.Repairable && !p.Recovering {
			err = errors.Join(err, errors.New(p.String()))
		}
	}
	return err
}

func (b *boot) createsCluster() bool { return b.Recover || b.RestoreFrom != "" }

// createCluster runs the boot's recovery or restore, if it has one.
func (b *boot) createCluster(ctx context.Context) error {
	switch {
	case !b.createsCluster():
		return nil
	case b.Recover:
		if _, err := skiff.Recover(ctx, b.Dirs[0]); err != nil {
			return err
		}
	case !isDataDir(b.Dirs[0]): // otherwise a restore was complete, but was cut before its report
		file, err := os.Open(b.RestoreFrom)
		if err != nil {
			return err
		}
		defer file.Close()
		if _, err := backup.Restore(ctx, file, b.Addresses[0], b.Dirs[0]); err != nil {
			return err
		}
	}
	result, err := skiff.Check(ctx, b.Dirs[0])
	report{Created: result.ClusterID}.send()
	return err
}

func writeBackup(ctx context.Context, n *skiff.Node, path string) error {
	file, err := os.Create(path)
	if err == nil {
		_, err = n.DB().Cluster().Backup(ctx, file)
	}
	return errors.Join(err, file.Close())
}

// startNode starts node i with tiny limits, so that cuts often hit a compaction, a snapshot or the
// truncation of the log.
func (b *boot) startNode(ctx context.Context, i int) *skiff.Node {
	o := skiff.Options{Dir: b.Dirs[i], Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	o.LogStore, o.DiskReserve = b.Store, 1<<20
	o.HeartbeatTimeout, o.RPCTimeout, o.RequestTimeout = 600*time.Millisecond, 5*time.Second, bootTimeout
	o.SnapshotThreshold, o.SnapshotInterval, o.SnapshotBytes, o.TrailingLogs = 20, 100*time.Millisecond, 1<<20, 4
	o.StateOptions = &opt.Options{
		WriteBuffer:         256 << 10,
		CompactionTableSize: 256 << 10,
		CompactionTotalSize: 256 << 10,
		CompactionL0Trigger: 2,
		MaxManifestFileSize: 1 << 10,
	}
	switch {
	case b.Join && i > 0:
		o.Join = b.Addresses[:1]
	case !b.Join && len(b.Dirs) > 1:
		o.Peers = b.Addresses
	}
	n, err := skiff.New(b.Addresses[i], o)
	must(err, "create a node")
	damage := n.Subscribe(1, skiff.KindDamaged, skiff.KindRepaired)
	go func() { // a repair from another node would hide the loss
		for event := range damage.C {
			must(fmt.Errorf("%+v", event), "a node is damaged")
		}
	}()
	must(n.Start(ctx), "start")
	return n
}

// useNodes verifies the data on each node, and then writes through all of them.
func (b *boot) useNodes(ctx context.Context, nodes []*skiff.Node) {
	if b.Join && b.Writes > 0 {
		nodes = nodes[:1] // so that the writes run during the join
	}
	var handles []*skiff.DB
	for _, n := range nodes {
		b.verify(ctx, n, countBatches)
		handles = append(handles, n.DB())
	}
	if b.Backlog && b.Writes == endless {
		handles = handles[:2]
		addBallast(ctx, nodes)
		go b.restartForever(ctx, nodes) // the test kills the process
	}
	b.write(func(writer int, number uint64) error { return writeBatch(handles[writer%len(handles)], writer, number) })
}

// useOutbox delivers and verifies the events of earlier boots, and then puts new ones. About every
// other boot puts them offline, so that the outbox has their only copy.
func (b *boot) useOutbox(ctx context.Context, n *skiff.Node) {
	options := outbox.Options{Prefix: []byte(eventPrefix)}
	box, err := outbox.Open(b.Outbox, func(context.Context) (*skiff.DB, error) { return n.DB(), nil }, options)
	must(err, "open the outbox")
	must(box.Flush(ctx), "deliver")
	b.verify(ctx, n, countEvents)
	if b.Acknowledged[0]%2 == 0 {
		must(box.Close(), "close the outbox")
		box, err = outbox.Open(b.Outbox, func(context.Context) (*skiff.DB, error) { return nil, skiff.ErrUnreachable }, options)
		must(err, "open the outbox offline")
	}
	b.write(func(writer int, number uint64) error {
		_, err := box.Put(ctx, eventOf(writer, number))
		return err
	})
	must(box.Close(), "close the outbox")
}

// verify checks that a node has all acknowledged writes. A write that it finds counts as
// acknowledged from then on.
func (b *boot) verify(ctx context.Context, n *skiff.Node, count func(*skiff.DB, int) (uint64, error)) {
	must(n.WaitReady(ctx), "wait until ready")
	if id := n.Stats().ClusterID; b.ClusterID != "" && id != b.ClusterID {
		must(fmt.Errorf("got cluster %s, want %s", id, b.ClusterID), "verify")
	}
	for writer := range writers {
		found, err := count(n.DB(), writer)
		must(err, "verify")
		must(checkCount(writer, found, b.Acknowledged[writer]), "verify")
		b.Acknowledged[writer] = found
		report{Writer: writer, Count: found}.send()
	}
}

// write runs the writers, and reports each write that is acknowledged.
func (b *boot) write(write func(writer int, number uint64) error) {
	report{Verified: true}.send()
	inParallel(writers, func(writer int) {
		for i := range b.Writes {
			number := b.Acknowledged[writer] + i + 1
			must(write(writer, number), "write")
			report{Writer: writer, Count: number}.send()
		}
	})
}
