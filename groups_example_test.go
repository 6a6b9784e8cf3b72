package skiff_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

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
