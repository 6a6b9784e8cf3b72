package cache_test

import (
	"context"
	"fmt"
	"log"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cache"
)

func Example() {
	var db *skiff.DB // from Node.DB or Dial

	flags, err := cache.Open(context.Background(), db, util.BytesPrefix([]byte("flags/")))
	if err != nil {
		log.Fatal(err)
	}
	defer flags.Close()
	dark, exists := flags.Get("flags/dark") // takes nanoseconds, and needs no node
	fmt.Println(dark, exists, flags.Status().Current)
}
