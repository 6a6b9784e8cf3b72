// Command tenants runs a database for each customer, all on one port per process. Customers are
// added and dropped at run time, even while a process is down. This program simulates three
// processes of the service:
//
//	tenants -ports 127.0.0.1:9163,127.0.0.1:9164,127.0.0.1:9165
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

func main() {
	ports := flag.String("ports", "127.0.0.1:9163,127.0.0.1:9164,127.0.0.1:9165", "addresses of the three processes")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	dir, err := os.MkdirTemp("", "tenants")
	if err == nil {
		err = errors.Join(
			run(ctx, os.Stdout, dir, strings.Split(*ports, ","), skiff.NetworkOptions{}),
			os.RemoveAll(dir),
		)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "tenants:", err)
		os.Exit(1)
	}
}

// run drops a customer, and reuses the name for a new customer, while a process is down.
func run(ctx context.Context, out io.Writer, dir string, ports []string, o skiff.NetworkOptions) (err error) {
	processes := make([]*process, len(ports))
	begin := func(i int) (err error) {
		processes[i], err = start(ports[i], ports, filepath.Join(dir, fmt.Sprint(i)), o)
		return err
	}
	defer func() {
		for _, p := range processes {
			if p != nil {
				err = errors.Join(err, p.stop())
			}
		}
	}()
	for i := range ports {
		if err := begin(i); err != nil {
			return err
		}
	}

	last := len(ports) - 1
	for _, name := range []string{"acme", "globex"} {
		if err := processes[0].add(ctx, name); err != nil {
			return err
		}
		db, err := processes[0].database(ctx, name)
		if err != nil {
			return err
		}
		if err := db.WithContext(ctx).Put([]byte("order"), []byte("a lamp for "+name), nil); err != nil {
			return err
		}
	}

	if err := processes[last].print(ctx, out); err != nil {
		return err
	}

	fmt.Fprintln(out, "a process is down, acme leaves, and a new customer takes the name")
	if err := processes[last].stop(); err != nil {
		return err
	}
	for _, change := range []func(context.Context, string) error{processes[0].drop, processes[0].add} {
		if err := change(ctx, "acme"); err != nil {
			return err
		}
	}

	if err := begin(last); err != nil {
		return err
	}
	return processes[last].print(ctx, out)
}

// print prints what the customers have ordered.
func (p *process) print(ctx context.Context, out io.Writer) error {
	for _, name := range []string{"acme", "globex"} {
		db, err := p.database(ctx, name)
		if err != nil {
			return err
		}
		order, err := db.WithContext(ctx).Get([]byte("order"), nil)
		if errors.Is(err, leveldb.ErrNotFound) {
			order, err = []byte("nothing"), nil
		}
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s has ordered %s\n", name, order)
	}
	return nil
}

// customer is the value stored under a name in the customer list. Each reuse of a name increments
// Number, so that every customer gets its own group and directory: "acme.2" for the second acme. A
// dropped customer stays in the list as a tombstone, so that a process that was down also removes
// the data. Data that the list does not mention is never removed.
type customer struct {
	Number int
	Active bool
	// Initial lists the processes that were running when the customer was added. They bootstrap its
	// group, which needs each of them once. The other processes join later.
	Initial []string
}

// listGroup is the group that stores the customer list. It cannot collide with a customer's group,
// whose name contains a dot.
const listGroup = "customers"

func groupOf(name string, number int) string { return fmt.Sprintf("%s.%d", name, number) }

var (
	errExists  = errors.New("the customer exists")
	errUnknown = errors.New("there is no such customer")
	errDropped = errors.New("the customer was dropped")
)

// process is one of the processes of the service. In production each runs on a machine of its own.
type process struct {
	network *skiff.Network
	ports   []string // addresses of all processes
	dir     string
	cancel  context.CancelFunc
	running sync.WaitGroup
	nodes   sync.Map // maps each group to its local *skiff.Node
}

// start returns a process that serves all customers until stop is called.
func start(port string, ports []string, dir string, o skiff.NetworkOptions) (*process, error) {
	network, err := skiff.NewNetwork(port, o)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.Background())
	p := &process{network: network, ports: ports, dir: dir, cancel: cancel}
	p.running.Go(func() { p.serve(ctx, listGroup, ports) })
	p.running.Go(func() { p.follow(ctx) })
	return p, nil
}

func (p *process) stop() error {
	p.cancel()
	p.running.Wait()
	return p.network.Close()
}

// add adds a customer. The processes start its database asynchronously.
func (p *process) add(ctx context.Context, name string) error {
	running, err := p.runningPorts(ctx)
	if err != nil {
		return err
	}

	return p.change(ctx, name, func(c *customer) error {
		if c.Active {
			return errExists
		}
		*c = customer{Number: c.Number + 1, Active: true, Initial: running}
		_, err := p.node(groupOf(name, c.Number), running) // checks the name
		return err
	})
}

// runningPorts returns the addresses of the processes that are in sync with the customer list. They
// must be a majority, so that a new database does not begin with too few copies.
func (p *process) runningPorts(ctx context.Context) (running []string, err error) {
	list, err := p.db(ctx, listGroup)
	if err != nil {
		return nil, err
	}

	for _, port := range p.ports {
		soon, cancel := context.WithTimeout(ctx, 2*time.Second)
		if list.Cluster().WaitFor(soon, port+"/"+listGroup) == nil {
			running = append(running, port)
		}
		cancel()
	}
	if len(running) <= len(p.ports)/2 {
		return nil, fmt.Errorf("only %d of %d processes are running", len(running), len(p.ports))
	}
	return running, nil
}

// drop removes a customer and all its data.
func (p *process) drop(ctx context.Context, name string) error {
	return p.change(ctx, name, func(c *customer) error {
		if !c.Active {
			return errUnknown
		}
		c.Active = false
		return nil
	})
}

func (p *process) change(ctx context.Context, name string, change func(*customer) error) error {
	list, err := p.db(ctx, listGroup)
	if err != nil {
		return err
	}

	return list.Update(ctx, func(tx *skiff.Tx) error {
		c, err := parse(tx.Get([]byte(name)))
		if err == nil {
			err = change(&c)
		}
		if err != nil {
			return err
		}

		value, err := json.Marshal(c)
		return errors.Join(err, tx.Put([]byte(name), value))
	})
}

// parse decodes the result of a Get. A missing key yields the zero customer.
func parse(value []byte, err error) (c customer, _ error) {
	if errors.Is(err, leveldb.ErrNotFound) {
		return c, nil
	}
	if err == nil {
		err = json.Unmarshal(value, &c)
	}
	return c, err
}

// database returns the database of a customer.
func (p *process) database(ctx context.Context, name string) (*skiff.DB, error) {
	list, err := p.db(ctx, listGroup)
	if err != nil {
		return nil, err
	}

	c, err := parse(list.WithContext(ctx).Get([]byte(name), nil))
	if err == nil && !c.Active {
		err = errUnknown
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return p.db(ctx, groupOf(name, c.Number))
}

// db returns the database of a group. It waits until the group's node is running in this process.
func (p *process) db(ctx context.Context, group string) (*skiff.DB, error) {
	for {
		if node, ok := p.nodes.Load(group); ok {
			return node.(*skiff.Node).DB(), nil
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return nil, fmt.Errorf("the database %s does not run here: %w", group, ctx.Err())
		}
	}
}

// follow watches the customer list, and starts and stops databases to match, until ctx is done.
func (p *process) follow(ctx context.Context) {
	cancels := map[string]context.CancelCauseFunc{} // by group
	retryUntilDone(ctx, listGroup, func() error {
		list, err := p.db(ctx, listGroup)
		if err != nil {
			return err
		}

		for commit, err := range list.Watch(ctx, nil, skiff.WithState()) {
			if err != nil {
				return err
			}
			for _, change := range commit.Changes {
				c, err := parse(change.Value, nil)
				if err != nil {
					slog.Error("this customer is ignored", "name", string(change.Key), "err", err)
					continue
				}
				for number := 1; number <= c.Number; number++ {
					group := groupOf(string(change.Key), number)
					p.set(ctx, cancels, group, c.Initial, number == c.Number && c.Active)
				}
			}
		}
		return nil
	})
}

// set starts the database of a customer or, if it is not active, stops it and removes its data.
func (p *process) set(
	ctx context.Context, cancels map[string]context.CancelCauseFunc, group string, initial []string, active bool,
) {
	cancel, known := cancels[group]
	if !known {
		ctx, cancel = context.WithCancelCause(ctx)
		cancels[group] = cancel
	}

	if !active {
		cancel(errDropped)
	}
	if known {
		return
	}

	p.running.Go(func() {
		p.serve(ctx, group, initial)
		if context.Cause(ctx) != errDropped {
			return
		}
		if err := os.RemoveAll(filepath.Join(p.dir, group)); err != nil {
			slog.Error("the next start of this process will try again to remove the data", "group", group, "err", err)
		}
	})
}

// serve runs the node of a group until ctx is done. If the node fails, for example on a full disk,
// serve restarts it. The other groups are not affected.
func (p *process) serve(ctx context.Context, group string, initial []string) {
	retryUntilDone(ctx, group, func() error {
		node, err := p.node(group, initial)
		if err != nil {
			return err
		}

		err = node.Run(ctx, func(ctx context.Context) error {
			p.nodes.Store(group, node)
			defer p.nodes.Delete(group)
			<-ctx.Done()
			return nil
		})
		return cmp.Or(err, node.Err()) // Run returns nil after a removal
	})
}

// node creates this process's node of a group, without starting it. The processes at the initial
// ports bootstrap the group, and the others join it.
func (p *process) node(group string, initial []string) (*skiff.Node, error) {
	inGroup := func(ports []string) (addresses []string) {
		for _, port := range ports {
			addresses = append(addresses, port+"/"+group)
		}
		return addresses
	}

	return skiff.New(p.network.Address(group), skiff.Options{
		Network: p.network,
		Dir:     filepath.Join(p.dir, group),
		Peers:   inGroup(initial),
		Join:    inGroup(p.ports),
	})
}

// retryUntilDone calls do repeatedly until ctx is done. It waits a second between calls.
func retryUntilDone(ctx context.Context, what string, do func() error) {
	for ctx.Err() == nil {
		err := do()
		if ctx.Err() != nil {
			return
		}

		slog.Warn("try again in a second", "group", what, "err", err)
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}
