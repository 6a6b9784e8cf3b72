package skiff_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/lock"
)

// This worker runs on one node of a cluster at a time. After an error, it releases its lock, so that
// a healthy node takes over.
func ExampleNode_Run() {
	addresses, err := freeport.Addresses(1) // real programs use a fixed address, a Dir and Peers
	if err != nil {
		log.Fatal(err)
	}
	node, err := skiff.New(addresses[0], skiff.Options{InMemory: true})
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	// work runs until ctx is done, or until its first error. Its writes fail once the lock is lost.
	work := func(ctx context.Context, db *skiff.DB) error {
		if err := db.WithContext(ctx).Put([]byte("report"), []byte("done"), nil); err != nil {
			return err
		}
		fmt.Println("wrote the report")

		stop() // stands for SIGTERM
		<-ctx.Done()
		return ctx.Err()
	}

	workWithLock := func(ctx context.Context) error {
		db, self := node.DB(), []byte(node.Address())
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		// After a crash, this node's old place in the queue would block the lock for its TTL.
		if err := lock.RemoveWaiters(ctx, db, "worker", self); err != nil {
			return err
		}
		workerLock, err := lock.Take(ctx, db, "worker", lock.Options{Value: self})
		if err != nil {
			return err
		}
		defer workerLock.Close(ctx)
		context.AfterFunc(workerLock.Context(), cancel)

		return work(ctx, db.While(workerLock.Condition()))
	}

	err = node.Run(ctx, func(ctx context.Context) error {
		for {
			err := workWithLock(ctx)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			log.Print("queueing for the lock again: ", err)
			time.Sleep(time.Second)
		}
	})
	if err != nil {
		log.Fatal(err) // the supervisor restarts the process
	}
	// Output: wrote the report
}

// Subscribe before Start to receive all events. If a subscriber is too slow, events are dropped;
// the node never blocks.
func ExampleNode_Subscribe() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "skiff")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	node, err := skiff.New("/unix"+filepath.Join(dir, "n0.sock"), skiff.Options{InMemory: true})
	if err != nil {
		log.Fatal(err)
	}
	sub := node.Subscribe(100)

	for _, step := range []func(context.Context) error{node.Start, node.WaitReady, node.Stop} {
		if err := step(ctx); err != nil {
			log.Fatal(err)
		}
	}

	for event := range sub.C { // until the node has stopped
		switch e := event.(type) {
		case skiff.StateChanged:
			fmt.Println(e.Kind(), "from", e.Old, "to", e.New)
		case skiff.Warning:
			fmt.Println(e.Kind(), e.Err)
		case skiff.Started, skiff.Leading, skiff.Ready, skiff.NotReady, skiff.Stopped:
			fmt.Println(e.Kind())
		}
	}
	// Output:
	// started
	// state changed from stopped to follower
	// state changed from follower to candidate
	// state changed from candidate to leader
	// leading
	// ready
	// not ready
	// state changed from leader to stopped
	// stopped
}

// Two databases on one port. In a cluster of several machines, each machine has a Network, and Peers lists the addresses
// of one group on all of them.
func ExampleNewNetwork() {
	ctx := context.Background()
	addresses, err := freeport.Addresses(1) // real programs use a fixed address, such as "10.0.0.1:9163"
	if err != nil {
		log.Fatal(err)
	}
	network, err := skiff.NewNetwork(addresses[0], skiff.NetworkOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer network.Close()

	for _, group := range []string{"customers", "orders"} {
		node, err := skiff.New(network.Address(group), skiff.Options{
			Network:          network,
			InMemory:         true,
			HeartbeatTimeout: 50 * time.Millisecond,
		})
		if err != nil {
			log.Fatal(err)
		}
		if err := node.Start(ctx); err != nil {
			log.Fatal(err)
		}
		defer node.Stop(context.Background())
	}

	customers, err := skiff.Dial(ctx, []string{network.Address("customers")}, skiff.DialOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer customers.Close()
	fmt.Println(customers.Put([]byte("1"), []byte("Ada"), nil))

	_, err = skiff.Dial(ctx, []string{network.Address("invoices")}, skiff.DialOptions{})
	fmt.Println(err != nil)
	// Output:
	// <nil>
	// true
}

// To replace a member, add the new one first.
func ExampleNode_Join() {
	ctx := context.Background()
	var node *skiff.Node // any running member

	if err := node.Join(ctx, "10.0.0.4:9490"); err != nil {
		log.Fatal(err)
	}
	err := node.Leave(ctx, "10.0.0.3:9490")
	if errors.Is(err, skiff.ErrQuorum) {
		log.Print("the remaining live voters would have no quorum")
	}
}

func ExampleCluster_SetPlacement() {
	ctx := context.Background()
	var db *skiff.DB // from Node.DB or Dial

	policy := skiff.Placement{Voters: 3, Survive: skiff.SurviveZone}
	if err := db.Cluster().SetPlacement(ctx, policy); err != nil {
		log.Fatal(err)
	}
	plan, err := db.Cluster().PlacementPlan(ctx)
	log.Printf("%+v %v", plan, err)
}

// A role has only the permissions that it was granted.
func ExampleCluster_Grant() {
	ctx := context.Background()
	var db *skiff.DB // of a member, in a cluster with TLS

	orders := [][]byte{[]byte("order/")}
	if err := db.Cluster().Grant(ctx, "app", skiff.Rights{Read: orders, Write: orders}); err != nil {
		log.Fatal(err)
	}

	_, err := db.As("app").Get([]byte("price/1"), nil)
	if errors.Is(err, skiff.ErrDenied) {
		log.Print(err) // names the role, the operation, and the command that grants it
	}
}

// A node and a client use the files that "skiff cert" has created.
func ExampleTLS() {
	ctx := context.Background()
	node, err := skiff.New("db-1.example:9490", skiff.Options{
		Dir: "data",
		TLS: &skiff.TLS{CAFile: "ca.pem", CertFile: "db-1.example.pem", KeyFile: "db-1.example-key.pem"},
	})
	if err != nil {
		log.Fatal(err)
	}
	if err := node.Start(ctx); err != nil {
		log.Fatal(err)
	}
	defer node.Stop(context.Background())

	db, err := skiff.Dial(ctx, []string{"db-1.example:9490"}, skiff.DialOptions{
		TLS: &skiff.TLS{CAFile: "ca.pem", CertFile: "app.pem", KeyFile: "app-key.pem"},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
}

// tlsTransport is a TCP transport with TLS that requires certificates on both sides.
type tlsTransport struct{ config *tls.Config }

func (t tlsTransport) Listen(ctx context.Context, address multiaddr.Multiaddr) (net.Listener, error) {
	network, host, err := manet.DialArgs(address)
	if err != nil {
		return nil, err
	}
	l, err := new(net.ListenConfig).Listen(ctx, network, host)
	if err != nil {
		return nil, err
	}
	return tls.NewListener(l, t.config), nil
}

func (t tlsTransport) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	network, host, err := manet.DialArgs(address)
	if err != nil {
		return nil, err
	}
	dialer := tls.Dialer{Config: t.config}
	return dialer.DialContext(ctx, network, host)
}

// A Transport with TLS. In a program, set it as Options.Transport.
func ExampleTransport() {
	config, err := selfSigned("skiff.example")
	if err != nil {
		log.Fatal(err)
	}
	var transport skiff.Transport = tlsTransport{config}

	ctx := context.Background()
	l, err := transport.Listen(ctx, multiaddr.StringCast("/ip4/127.0.0.1/tcp/0"))
	if err != nil {
		log.Fatal(err)
	}
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			io.Copy(conn, conn)
			conn.Close()
		}
	}()

	address, err := manet.FromNetAddr(l.Addr())
	if err != nil {
		log.Fatal(err)
	}
	conn, err := transport.Dial(ctx, address)
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()

	fmt.Fprintln(conn, "hello")
	var echo string
	fmt.Fscanln(conn, &echo)
	fmt.Println(echo)
	// Output: hello
}

// selfSigned creates one certificate for all nodes. They trust no other.
func selfSigned(name string) (*tls.Config, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}

	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		DNSNames:     []string{name},
		NotAfter:     time.Now().Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		return nil, err
	}
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}

	trusted := x509.NewCertPool()
	trusted.AddCert(certificate)
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
		ServerName:   name,
		RootCAs:      trusted,
		ClientCAs:    trusted,
		ClientAuth:   tls.RequireAndVerifyClientCert,
	}, nil
}

// proxyTransport listens directly, and connects through a dialer such as that of a SOCKS proxy.
type proxyTransport struct {
	dial func(ctx context.Context, network, address string) (net.Conn, error)
}

func (proxyTransport) Listen(ctx context.Context, address multiaddr.Multiaddr) (net.Listener, error) {
	network, host, err := manet.DialArgs(address)
	if err != nil {
		return nil, err
	}
	return new(net.ListenConfig).Listen(ctx, network, host)
}

func (t proxyTransport) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	network, host, err := manet.DialArgs(address)
	if err != nil {
		return nil, err
	}
	return t.dial(ctx, network, host)
}

// A client connects through a proxy. A plain net.Dialer stands for the proxy's dialer here.
func ExampleTransport_proxy() {
	ctx := context.Background()
	node, stop := startExample(ctx)
	defer stop()

	transport := proxyTransport{dial: new(net.Dialer).DialContext}
	db, err := skiff.Dial(ctx, []string{node.Address()}, skiff.DialOptions{Transport: transport})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	fmt.Println(db.Put([]byte("k"), []byte("v"), nil))
	// Output: <nil>
}
