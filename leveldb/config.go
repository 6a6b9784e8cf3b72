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
	// ActiveOne is active/passive failover, for programs that were written to run as a single
	// process. Only one machine at a time has the database open. On the other machines [WaitActive]
	// or [OpenFile] blocks, while their members replicate the data. Failover is immediate after
	// [DB.Close], and takes up to 20 s after a crash. If the crashed program is restarted, it takes
	// one election. Restarting a passive machine does not delay it.
	//
	// With ReadOnly, and without WaitActive, OpenFile does not wait for the active machine. Such a
	// handle has no lock, and is never lost. Its reads fail if its node is damaged or has stopped.
	//
	// As in goleveldb, calls do not time out, unless Options.RequestTimeout is set. They wait until
	// they succeed, or until the database is closed or lost. Options.RetryCount is ignored. A read
	// fails with skiff.ErrCorrupt only if no repair is possible, for example while one of three
	// machines is down.
	//
	// A passive machine restarts its node if that repairs a damaged replica. If no repair is
	// possible, it may still become active. It leaves the lock's queue while its replica stalls; see
	// [Lost] for the time limit. If its node stops, WaitActive or OpenFile returns the node's error.
	//
	// A program can have only one such database. A process that loses the database must exit; see
	// [Lost].
	ActiveOne Active = "one"

	// ActiveAll opens a database on all machines at once. That is safe only if none of the program's
	// writes depends on an earlier read or on in-memory state.
	ActiveAll Active = "all"
)

// Config describes this machine's part in a cluster; see [Configure].
type Config struct {
	// Address is where the other machines reach this machine: host or host:port, with the default
	// port 9163. The listener opens with the first database, and closes with the last.
	Address string
	// Options applies to the nodes of all databases. Peers lists all machines. To add a machine
	// later, or to replace one that has lost its disk, list some existing machines in Join. Dir is
	// the directory for the cluster's data, and must be separate from the program's database paths.
	//
	// MaxReadSet defaults to 4 MiB here. All other writes wait while the cluster checks a read set,
	// so a much larger one can cost the active machine its lock. Without a Logger, the nodes'
	// warnings and the progress of migrations and failovers go to [log/slog.Default].
	Options skiff.Options
	// Local lists paths at or under which databases are not replicated.
	Local []string
	// Active is [ActiveOne], the default, or [ActiveAll].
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

// configured is set by [Configure].
var configured atomic.Pointer[replica]

// Configure makes all later calls of [OpenFile] and [RecoverFile] return handles on a cluster. Call
// it once, before you open a database. Each database is a Raft group (see [skiff.Network]), named
// after the last element of its path.
//
// Configure does nothing if c has no Address, Peers or Join. It returns an [*skiff.OptionError] if a
// setting is invalid.
func Configure(c Config) error {
	if c.Address == "" {
		return c.checkLocal("Address", "Peers or Join")
	}

	c.Active = cmp.Or(c.Active, ActiveOne)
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
		return errors.New("leveldb: Configure was called before")
	}
	return nil
}

// checkLocal validates a Config without an Address. Peers show that it is for a cluster, whose
// standbys would each serve a new, empty database. The arguments name the settings for the error.
func (c Config) checkLocal(address, peers string) error {
	if len(c.Options.Peers) == 0 && len(c.Options.Join) == 0 {
		return nil
	}
	return &skiff.OptionError{
		Field: address,
		Reason: fmt.Sprintf("is empty, but %s is set; set it to this machine's address, "+
			"or remove those too for a database without a cluster", peers),
	}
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
