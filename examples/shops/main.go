// Command shops sells from one stock in two shops, each with its own cluster. Both keep selling
// during a network partition. So the last item may be sold twice: by both shops, because a link is
// asynchronous, or by two tills of one shop, because the check and the sale are separate calls:
//
//	shops -stock 3
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/link"
)

func main() {
	stock := flag.Int64("stock", 3, "number of pieces")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, *stock); err != nil {
		fmt.Fprintln(os.Stderr, "shops:", err)
		os.Exit(1)
	}
}

// pieces is the key of the stock. It is a counter, so that the sales of both shops add up.
var pieces = []byte("stock/lamp")

func run(ctx context.Context, out io.Writer, stock int64) (err error) {
	dir, err := os.MkdirTemp("", "shops")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	var shops []*skiff.DB
	for i := range 2 {
		node, err := skiff.New("/unix"+filepath.Join(dir, fmt.Sprint(i)), skiff.Options{InMemory: true})
		if err != nil {
			return err
		}
		if err := node.Start(ctx); err != nil {
			return err
		}
		defer func() { _ = node.Stop(context.WithoutCancel(ctx)) }() // in memory, so there is nothing to lose
		shops = append(shops, node.DB())
	}

	if _, err := link.Add(ctx, shops[0], pieces, stock); err != nil {
		return err
	}
	// In production, link.Run or "skiff link add" keeps the clusters in sync.
	sync := func() error {
		return link.Sync(ctx, shops[0], shops[1], link.Options{Prefix: []byte("stock/"), Resolve: link.Counters})
	}
	if err := sync(); err != nil {
		return err
	}

	fmt.Fprintln(out, "the line is down, and both shops sell what they see")
	for i, shop := range shops {
		sold, err := sellAll(ctx, shop)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "shop %d has sold %d\n", i+1, sold)
	}

	if err := sync(); err != nil {
		return err
	}
	left, err := inStock(shops[1])
	if err == nil {
		_, err = fmt.Fprintf(out, "the line is back: %d pieces in stock, so %d customers have to wait\n",
			left, max(-left, 0))
	}
	return err
}

var errSoldOut = errors.New("sold out")

// sellAll sells until the shop is sold out.
func sellAll(ctx context.Context, shop *skiff.DB) (sold int, err error) {
	for ; ; sold++ {
		err := sell(ctx, shop)
		if errors.Is(err, errSoldOut) {
			return sold, nil
		}
		if err != nil {
			return sold, err
		}
	}
}

// sell sells one item, if this shop's replica has just shown any in stock. Concurrent calls can all
// see the same last item, and take the stock below zero. After skiff.ErrUnknownOutcome the sale may
// be counted, so do not repeat it.
func sell(ctx context.Context, shop *skiff.DB) error {
	left, err := inStock(shop)
	if err == nil && left <= 0 {
		err = errSoldOut
	}
	if err != nil {
		return err
	}

	_, err = link.Add(ctx, shop, pieces, -1)
	return err
}

func inStock(shop *skiff.DB) (int64, error) {
	value, err := shop.Get(pieces, nil)
	if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
		return 0, err
	}
	return link.Sum(value)
}
