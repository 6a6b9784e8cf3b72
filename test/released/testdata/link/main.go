// Command link links the clusters at two addresses until it is killed. Tests build it against a
// released version.
package main

import (
	"context"
	"log"
	"os"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/link"
)

func main() {
	ctx := context.Background()
	var sites [2]*skiff.DB
	for i := range sites {
		db, err := skiff.Dial(ctx, os.Args[i+1:i+2], skiff.DialOptions{})
		if err != nil {
			log.Fatal(err)
		}
		sites[i] = db
	}
	log.Fatal(link.Run(ctx, sites[0], sites[1], link.Options{}))
}
