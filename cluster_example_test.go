package skiff_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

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
			Network: network, InMemory: true, Timing: skiff.Timing{HeartbeatTimeout: 50 * time.Millisecond},
		})
		if err != nil {
			log.Fatal(err)
		}
		if err := node.Start(ctx); err != nil {
			log.Fatal(err)
		}
		defer node.Stop(ctx)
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

// Grant the admin permission last, because that turns access control on.
func ExampleCluster_Grant() {
	ctx := context.Background()
	var db *skiff.DB // of a member, in a cluster with TLS

	orders := [][]byte{[]byte("order/")}
	if err := db.Cluster().Grant(ctx, "app", skiff.Rights{Read: orders, Write: orders}); err != nil {
		log.Fatal(err)
	}
	if err := db.Cluster().Grant(ctx, "alice", skiff.Rights{Administer: true}); err != nil {
		log.Fatal(err)
	}
	_, err := db.As("app").Get([]byte("price/1"), nil)
	if errors.Is(err, skiff.ErrDenied) {
		log.Print(err) // names the role and the denied operation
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
	defer node.Stop(ctx)

	db, err := skiff.Dial(ctx, []string{"db-1.example:9490"}, skiff.DialOptions{
		TLS: &skiff.TLS{CAFile: "ca.pem", CertFile: "app.pem", KeyFile: "app-key.pem"},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
}
