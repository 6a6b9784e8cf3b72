package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
)

// system is one of the compared stores.
type system struct {
	name  string // in flags and result files
	title string // in tables
	// open starts three members in this process, which store their data under dir and sync each
	// write. The caller must close the cluster, even after an error.
	open func(dir string, c *cluster) error
	// only selects the workloads that are meaningful for the system. nil selects all.
	only     func(workload) bool
	baseline bool // runs the library of the commit given by -baseline
}

// systems are listed in the order of the tables. The control is a second copy of Skiff: the
// deviation of their ratio from 1 shows the measurement error.
var systems = []system{
	{name: "skiff", title: "Skiff", open: openSkiff(skiff.Storage{}, inProcess)},
	{name: "control", title: "control", open: openSkiff(skiff.Storage{}, inProcess)},
	{name: "skiff-4k", title: "Skiff, 4 KiB blocks", open: openSkiffWithSmallBlocks, only: tenfoldOnly},
	{name: "skiff-dial", title: "Skiff by `Dial`", open: openSkiff(skiff.Storage{}, overTCP), only: fitsOneConnection},
	{
		name:  "skiff-bolt",
		title: "Skiff on bbolt",
		open:  openSkiff(skiff.Storage{LogStore: "bolt"}, inProcess),
		only:  named("put, leader", "put, follower"),
	},
	{name: "etcd", title: "etcd", open: openEtcd},
	{name: "nats", title: "NATS", open: openNats, only: basicOrQueueing},
	{name: "dragonboat", title: "dragonboat", open: openDragonboat, only: basicOnly},
	{name: "raft", title: "raft by hand", open: openRaft, only: basicOnly},
	{
		name:  "goleveldb",
		title: "goleveldb",
		open:  openGoleveldb,
		only:  named("stale get", "scan of 10,000, follower", "put, leader", "batch of 100, leader"),
	},
	{name: "goleveldb-tuned", title: "goleveldb alone", open: openTunedGoleveldb, only: noWorkload},
	{name: "baseline", title: "baseline", open: openSkiff(skiff.Storage{}, inProcess), baseline: true},
	{
		name:     "baseline-dial",
		title:    "baseline by `Dial`",
		open:     openSkiff(skiff.Storage{}, overTCP),
		only:     fitsOneConnection,
		baseline: true,
	},
}

func basicOnly(w workload) bool { return w.topic == basic }

func basicOrQueueing(w workload) bool { return w.topic == basic || w.topic == queueing }

func tenfoldOnly(w workload) bool { return w.tenfold }

// noWorkload is for a system that runs only in the part documents.
func noWorkload(workload) bool { return false }

// fitsOneConnection excludes the workloads that exceed the limit of 256 watches per connection.
func fitsOneConnection(w workload) bool { return !strings.Contains(w.name, "10,000 watche") }

func named(names ...string) func(workload) bool {
	return func(w workload) bool { return slices.Contains(names, w.name) }
}

func (s system) runs(c benchCase) bool {
	w, err := workloadNamed(c.Workload)
	overTCP := slices.Contains([]string{"skiff-dial", "baseline-dial", "etcd", "nats"}, s.name)
	return err == nil && (s.only == nil || s.only(w)) && (!w.tenfold || !overTCP)
}

func systemNamed(name string) (system, error) {
	var names []string
	for _, s := range systems {
		if s.name == name {
			return s, nil
		}
		names = append(names, s.name)
	}
	return system{}, fmt.Errorf("unknown system %q; choose from %s", name, strings.Join(names, ", "))
}

// cluster is a running system. A system without replication has a single member.
type cluster struct {
	members []client
	// roundTrip is the delay between members, set before open. Only distanceSystems support it.
	roundTrip time.Duration
	// flushInterval is the period of the system's background flush timer, or 0.
	flushInterval time.Duration
	hasTenfold    bool     // see workload.tenfold
	warmed        []client // see runner.warmCaches
	closers
}

// awaitLeader returns the index of the leader, once exactly one member claims to be it.
func (c *cluster) awaitLeader() (int, error) {
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		i := slices.IndexFunc(c.members, client.leads)
		if i >= 0 && !slices.ContainsFunc(c.members[i+1:], client.leads) {
			return i, nil
		}
	}
	return 0, errors.New("no leader after a minute")
}

// closers holds cleanup functions in the order in which their resources were opened.
type closers []func() error

func (c *closers) add(f func() error) { *c = append(*c, f) }

// close runs the cleanup functions in reverse order, and returns all errors.
func (c closers) close() (err error) {
	for _, f := range slices.Backward(c) {
		err = errors.Join(err, f())
	}
	return err
}

// client is a client of one member. It is safe for concurrent use. Unsupported operations return
// errUnsupported.
type client interface {
	// leads reports whether the member considers itself the leader.
	leads() bool
	put(key, value []byte) error
	// get fails if key does not exist.
	get(key []byte, f freshness) error
	batch(keys, values [][]byte) error
	// scan reads the keys from first up to, but not including, limit with their values, and returns
	// their number.
	scan(first, limit []byte) (int, error)
}

// freshness is the consistency of a read.
type freshness int

const (
	linearizable freshness = iota
	stale
)

var errUnsupported = errors.New("not supported")
