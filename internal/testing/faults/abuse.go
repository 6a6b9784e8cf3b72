package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
)

// Open is a cluster that accepts connections from any host.
type Open interface {
	Address(i int) string

	// Transport returns the network as seen from a host with any name.
	Transport(host string) skiff.Transport
}

// greedyRole is the role of greedy clients in a cluster with access control.
const greedyRole = "greedy"

// abuse is a way for clients to use more than a fair share of a cluster. The cluster must keep
// serving all other clients. To add an abuse, write a function and list it in abuses.
type abuse struct {
	name string
	link nemesis.Link // quality of all links during the abuse; zero: unchanged
	// run generates the load. It must return when ctx is canceled. Its operations may fail.
	run func(ctx context.Context, g *greedyHost)
}

// Greedy returns one fault for each kind of greedy client. The faults need a cluster that
// implements [Open].
func Greedy() (faults []nemesis.Fault) {
	for _, g := range abuses {
		f := nemesis.Fault{
			Name:     "greedy clients: " + g.name,
			Kind:     nemesis.OnClients,
			Spares:   nemesis.AllClients,
			Possible: isOpen,
			Begin:    func(s *nemesis.Scene) func() { return g.begin(s) },
		}
		if g.link != (nemesis.Link{}) {
			f.Kind, f.Possible = nemesis.OnNetwork, canLimitBandwidth
		}
		faults = append(faults, f)
	}
	return faults
}

func isOpen(s nemesis.System) bool {
	_, ok := s.(Open)
	return ok
}

func canLimitBandwidth(s nemesis.System) bool {
	_, ok := s.(nemesis.Degrader)
	return ok && isOpen(s)
}

func (k abuse) begin(s *nemesis.Scene) (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	g := &greedyHost{name: k.name, scene: s, open: s.System.(Open), members: s.Members(), seed: s.Rand.Uint64()}
	if k.link != (nemesis.Link{}) {
		s.System.(nemesis.Degrader).Degrade(k.link)
	}

	var all sync.WaitGroup
	all.Go(func() { k.run(ctx, g) })
	return func() {
		cancel()
		all.Wait()
		if k.link != (nemesis.Link{}) {
			s.Heal()
		}
		g.cleanup()
	}
}

// greedyHost is the host on which greedy clients run. Its methods may be called concurrently.
type greedyHost struct {
	name    string
	scene   *nemesis.Scene
	open    Open
	members []int // when the fault was injected
	seed    uint64

	mu      sync.Mutex
	handles []*skiff.DB
	conns   []net.Conn // abandoned connections, which the nodes must close
}

// rand returns the random source of one client.
func (g *greedyHost) rand(client int) *rand.Rand {
	return rand.New(rand.NewPCG(g.seed, uint64(client)))
}

// transport returns the network as seen from this host.
func (g *greedyHost) transport() skiff.Transport { return g.open.Transport("greedy") }

// dial returns a new client that is bound to ctx, or nil if it cannot connect.
func (g *greedyHost) dial(ctx context.Context, transport skiff.Transport) *skiff.DB {
	var addresses []string
	for _, i := range g.members {
		addresses = append(addresses, g.open.Address(i))
	}
	options := skiff.DialOptions{Transport: transport}
	if secured, ok := g.open.(interface{ TLS(role string) *skiff.TLS }); ok {
		options.TLS = secured.TLS(greedyRole)
	}

	db, err := skiff.Dial(ctx, addresses, options)
	if err != nil {
		return nil
	}

	g.mu.Lock()
	g.handles = append(g.handles, db)
	g.mu.Unlock()
	return db.WithContext(ctx)
}

// all runs do in n goroutines, and waits for them.
func (g *greedyHost) all(n int, do func(client int)) {
	var clients sync.WaitGroup
	for i := range n {
		clients.Go(func() { do(i) })
	}
	clients.Wait()
}

// key returns a key that only greedy clients use.
func (g *greedyHost) key(format string, args ...any) []byte {
	return fmt.Appendf([]byte("greedy/"+g.name+"/"), format, args...)
}
