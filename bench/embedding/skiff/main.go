// Command skiff is a minimal program that embeds a Skiff node. Its arguments are a directory and an
// address. It stores one key, prints a line, and runs until its input ends.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/skiffdb/skiff"
)

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, dir, address string) (err error) {
	node, err := skiff.New(address, skiff.Options{Dir: dir})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, node.Stop(ctx)) }()
	if err := node.Start(ctx); err != nil {
		return err
	}
	if err := node.DB().Put([]byte("key"), []byte("value"), nil); err != nil {
		return err
	}
	fmt.Println("ready")
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}
