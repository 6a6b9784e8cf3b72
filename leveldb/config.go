package leveldb

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/lease"
)

// Active says how many machines may have a database open for writing.
type Active string

const (
	// ActiveOne is active/passive failover; see [ReplicateOne].
	ActiveOne Active = "one"
	// ActiveAll opens a database on all machines at once; see [Replicate] for when that is safe.
	ActiveAll Active = "all"
)

// Config describes this machine's part in a cluster; see [Configure].
type Config struct {
	// Address is where the other machines reach this machine: host or host:port, with the default
	// port 9163.
	Address string
	// Options applies to the nodes of all databases. [Replicate] explains Peers, Join and Dir.
	// MaxReadSet defaults to 4 MiB here. All other writes wait while the cluster checks a read set,
	// so a much larger one can cost the active machine its lock. Without a Logger, the nodes'
	// warnings and the progress of migrations and failovers go to [log/slog.Default].
	Options skiff.Options
	// Local lists paths at or under which databases are not replicated.
	Local []string
	// Active is [ActiveOne] or [ActiveAll]. It is required.
	Active Active

	// Reads is [skiff.LinearizableReads], the default, or [skiff.LeaseReads]. Lease reads on the
	// leader need no network. They can return old data after the machine was suspended.
	// Writes are still fenced then.
	//
	// With ActiveOne, the active machine becomes the leader. If it loses the leadership, it tries
	// again within a minute, except:
	//   - while it is a nonvoter, weakened, damaged or not ready.
	//   - for an hour after it has stepped aside because it could not replicate.
	//   - while a placement policy prefers the current leader's region.
	Reads skiff.Consistency

	// Failover is the TTL of the active machine's lock: how long the others wait after it has
	// crashed, unless it restarts earlier. The default is 15 s, and the minimum is 1 s. An election
	// or a pause of half this time can make a healthy machine lose the database; see [Lost]. An
	// election takes a second or two, so stay at 5 s or more. It has no effect with ActiveAll.
	Failover time.Duration

	// OnNode is called for each node that has started, before WaitActive or OpenFile waits for a
	// quorum or the lock. It is called again, with a new node, after a repair or a reopening.
	// database is the last element of the path. OnNode runs on the goroutine of that call, and may
	// be nil.
	//
	// Use the node for metrics, readiness and the web UI. Do not stop it. Writes through its DB
	// method bypass the lock of ActiveOne.
	OnNode func(database string, node *skiff.Node)
}

// configured is set by [Configure] and its shorthands.
var configured atomic.Pointer[replica]

// Configure makes all later calls of [OpenFile] and [RecoverFile] return handles on a cluster. Call
// it once, before you open a database. It does nothing if c.Address is empty, and returns an
// [*skiff.OptionError] if a setting is invalid.
func Configure(c Config) error {
	if c.Address == "" {
		return nil
	}
	return configure(c)
}

// Replicate makes all later calls of [OpenFile] and [RecoverFile] return handles on a cluster. Call
// it once, before you open a database. Databases at or under the local paths are not replicated.
//
// address is where the other machines reach this machine: host or host:port, with the default port
// 9163. The listener opens with the first database, and closes with the last. o.Peers lists all
// machines. o.Dir is the directory for the cluster's data, and must be separate from the program's
// database paths. Each database is a Raft group (see [skiff.Network]), named after the last element
// of its path. To add a machine later, or to replace one that has lost its disk, list some existing
// machines in o.Join.
//
// All machines can have a database open at the same time. That is safe only if none of the
// program's writes depends on an earlier read or on in-memory state. Other programs must use
// [ReplicateOne].
//
// Replicate returns an [*skiff.OptionError] if an option is invalid. It is a shorthand for
// [Configure] with [ActiveAll], except that address must not be empty.
func Replicate(address string, o skiff.Options, local ...string) error {
	return configure(Config{Address: address, Options: o, Local: local, Active: ActiveAll})
}

// ReplicateOne is [Replicate] with active/passive failover, for programs that were written to run
// as a single process. Only one machine at a time has the database open. On the other machines
// [WaitActive] or [OpenFile] blocks, while their members replicate the data. Failover is immediate
// after [DB.Close], and takes up to 20 s after a crash. If the crashed program is restarted, it
// takes one election. Restarting a passive machine does not delay it.
//
// With ReadOnly, and without WaitActive, OpenFile does not wait for the active machine. Such a
// handle has no lock, and is never lost. Its reads fail if its node is damaged or has stopped.
//
// As in goleveldb, calls do not time out, unless o.RequestTimeout is set. They wait until they
// succeed, or until the database is closed or lost. o.RetryCount is ignored. A read fails with
// skiff.ErrCorrupt only if no repair is possible, for example while one of three machines is down.
//
// A passive machine restarts its node if that repairs a damaged replica. If no repair is possible,
// it may still become active. It leaves the lock's queue while its replica stalls; see [Lost] for
// the time limit. If its node stops, WaitActive or OpenFile returns the node's error.
//
// A program can have only one such database. A process that loses the database must exit; see
// [Lost]. [Configure] with [ActiveOne] offers more settings.
func ReplicateOne(address string, o skiff.Options, local ...string) error {
	return configure(Config{Address: address, Options: o, Local: local, Active: ActiveOne})
}

// configure sets the process's replication settings. It fails if they are already set.
func configure(c Config) error {
	if err := c.check(); err != nil {
		return err
	}

	r, err := newReplica(c.Address, c.Options, c.Local)
	if err != nil {
		return withLimitVariables(err)
	}
	r.exclusive = c.Active == ActiveOne
	r.reads = c.Reads
	r.lockTTL = cmp.Or(c.Failover, defaultLockTTL)
	r.onNode = c.OnNode
	r.lost = lost // the channel that Lost returns

	if !configured.CompareAndSwap(nil, r) {
		return errors.New("leveldb: Configure or Replicate was called before")
	}
	return nil
}

// check validates the settings that newReplica does not take.
func (c Config) check() error {
	switch {
	case c.Active != ActiveOne && c.Active != ActiveAll:
		return &skiff.OptionError{Field: "Active", Reason: fmt.Sprintf("is %q; set ActiveOne or ActiveAll", c.Active)}
	case c.Reads != skiff.LinearizableReads && c.Reads != skiff.LeaseReads:
		return &skiff.OptionError{
			Field:  "Reads",
			Reason: fmt.Sprintf("is %v; set LinearizableReads or LeaseReads", c.Reads),
		}
	case c.Failover != 0 && !validFailover(c.Failover):
		return &skiff.OptionError{
			Field:  "Failover",
			Reason: fmt.Sprintf("is %v; set between one second and 100 years", c.Failover),
		}
	}
	return nil
}

// validFailover reports whether d can be the TTL of a lease.
func validFailover(d time.Duration) bool { return d >= time.Second && d <= lease.MaxTTL }
