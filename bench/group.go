package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

// group is a cluster whose members are separate processes. It is not safe for concurrent use.
type group struct {
	options []memberOptions
	members []*process // nil for a member that was never started
	marks   int
}

// newGroup chooses addresses and directories. It starts nothing.
func newGroup(system, dir string, nodes int) (*group, error) {
	ports, err := freeport.Find(2 * nodes)
	if err != nil {
		return nil, err
	}

	g := &group{members: make([]*process, nodes)}
	for i := range nodes {
		g.options = append(g.options, memberOptions{
			system: system,
			dir:    memberDir(dir, i),
			index:  i,
			ports:  ports,
			nodes:  nodes,
		})
	}
	return g, nil
}

// openGroup starts all members and waits until they serve.
func openGroup(system, dir string, nodes int, change func(*memberOptions)) (*group, error) {
	g, err := newGroup(system, dir, nodes)
	if err != nil {
		return nil, err
	}

	for i := range g.options {
		change(&g.options[i])
		if err := g.start(i); err != nil {
			g.close()
			return nil, err
		}
	}

	for i, m := range g.members {
		if _, _, err := m.awaitServing(); err != nil {
			g.close()
			return nil, fmt.Errorf("member %d of %s: %w", i, system, err)
		}
	}
	return g, nil
}

func (g *group) start(i int) (err error) {
	if err := os.MkdirAll(g.options[i].dir, 0o700); err != nil {
		return err
	}
	g.members[i], err = startMember(g.options[i])
	return err
}

// restart shuts a member down gracefully, starts it, and waits until it serves.
func (g *group) restart(i int) error {
	if err := g.members[i].stop(); err != nil {
		return err
	}
	if err := g.start(i); err != nil {
		return err
	}
	_, _, err := g.members[i].awaitServing()
	return err
}

// close kills all processes, since their data is no longer needed.
func (g *group) close() {
	for _, m := range g.members {
		if m != nil {
			m.kill()
		}
	}
}

// leader waits until there is a leader, and returns it. All members must be running.
func (g *group) leader() (int, error) {
	for deadline := time.Now().Add(memberTimeout); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		for i, m := range g.members {
			leads, err := m.leads()
			if err != nil {
				return 0, err
			}
			if leads {
				return i, nil
			}
		}
	}
	return 0, errors.New("no member leads")
}

// term returns the highest Raft term of any member.
func (g *group) term() (highest int, err error) {
	for _, m := range g.members {
		var term int
		if err := m.askJSON("term", nil, &term); err != nil {
			return 0, err
		}
		highest = max(highest, term)
	}
	return highest, nil
}

// execAll sends a command to each member in turn.
func (g *group) execAll(command string) error {
	for _, m := range g.members {
		if _, err := m.exec(command); err != nil {
			return err
		}
	}
	return nil
}

// mark writes a new key, and returns it.
func (g *group) mark(c groupClient) (string, error) {
	ctx, cancel := memberContext()
	defer cancel()
	g.marks++
	key := fmt.Sprintf("mark-%011d", g.marks)
	return key, c.putUntil(ctx, putTimeout, []byte(key), []byte("x"))
}

// sync writes a key, and waits until every member has applied it, and thus all earlier writes.
func (g *group) sync(c groupClient) error {
	key, err := g.mark(c)
	if err != nil {
		return err
	}
	return g.execAll("await " + key)
}

// dial connects a client to all members.
func (g *group) dial() (groupClient, error) {
	o := g.options[0]
	if o.system == "etcd" {
		return dialEtcdGroup(o.ports[o.nodes:])
	}
	return dialSkiffGroup(skiffAddresses(o.ports[:o.nodes]), skiff.DialOptions{})
}

// dialOnly connects a client that sends all requests through one member.
func (g *group) dialOnly(i int) (groupClient, error) {
	o := g.options[i]
	if o.system == "etcd" {
		return dialEtcdGroup([]int{o.ports[o.nodes+i]})
	}
	return dialSkiffGroup(skiffAddresses([]int{o.ports[i]}), skiff.DialOptions{Pin: true})
}

// groupClient is a client outside the members' processes. It is safe for concurrent use.
type groupClient struct {
	put   putFunc
	batch func(keys, values [][]byte) error
	close func() error
}

// putUntil retries a write until it is acknowledged or ctx is done.
func (c groupClient) putUntil(ctx context.Context, attemptTimeout time.Duration, key, value []byte) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := c.put(attempt, key, value)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(time.Millisecond) // avoids a busy loop if the system refuses at once
	}
}

// putTimeout is the timeout of one attempt of a write. It is Skiff's default, and longer than
// etcd's own timeout.
const putTimeout = 10 * time.Second
