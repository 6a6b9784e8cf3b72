package outbox_test

import (
	"context"
	"fmt"
	"log"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/outbox"
)

func Example() {
	box, err := outbox.Open("/var/lib/till/outbox", func(ctx context.Context) (*skiff.DB, error) {
		return skiff.Dial(ctx, []string{"10.0.0.1:9490"}, skiff.DialOptions{})
	}, outbox.Options{Prefix: []byte("sales/")})
	if err != nil {
		log.Fatal(err)
	}
	defer box.Close()

	key, err := box.Put(context.Background(), []byte(`{"id": 3, "price": 4}`))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("stored, and in the cluster later as %s\n", key)
}
