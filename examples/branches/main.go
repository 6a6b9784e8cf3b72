// Command branches aggregates the sales of many branches. Each branch has its own cluster, and
// keeps selling while the centre is unreachable. The centre mirrors each branch's sales under a
// separate prefix:
//
//	branches -sales 100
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
	"strconv"
	"sync"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/mirror"
)

var branches = []string{"berlin", "lyon", "porto"}

func main() {
	sales := flag.Int("sales", 100, "number of sales in each branch")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, *sales); err != nil {
		fmt.Fprintln(os.Stderr, "branches:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, sales int) (err error) {
	dir, err := os.MkdirTemp("", "branches")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	clusters := map[string]*skiff.DB{}
	for _, name := range append([]string{"centre"}, branches...) {
		node, err := skiff.New("/unix"+filepath.Join(dir, name), skiff.Options{InMemory: true})
		if err != nil {
			return err
		}
		if err := node.Start(ctx); err != nil {
			return err
		}
		defer func() { _ = node.Stop(context.WithoutCancel(ctx)) }() // in memory, so there is nothing to lose
		clusters[name] = node.DB()
	}

	var wg sync.WaitGroup
	results := make([]error, len(branches))
	for i, name := range branches {
		wg.Go(func() {
			if results[i] = sell(ctx, clusters[name], sales*(i+1)); results[i] == nil {
				results[i] = report(ctx, clusters[name], clusters["centre"], name)
			}
		})
	}
	wg.Wait()
	if err := errors.Join(results...); err != nil {
		return err
	}
	return printTotals(ctx, out, clusters["centre"])
}

// sell records each sale under a new key.
func sell(ctx context.Context, branch *skiff.DB, sales int) error {
	for range sales {
		if _, err := branch.Append(ctx, []byte("sale/"), []byte("2")); err != nil {
			return err
		}
	}
	return nil
}

// report copies a branch's sales to the centre. In production the centre stores a mirror for each branch, see mirror.Add.
func report(ctx context.Context, branch, centre *skiff.DB, name string) error {
	options := mirror.Options{Prefix: []byte("sale/"), Into: []byte("sales/" + name + "/"), Once: true}
	return mirror.Run(ctx, branch, mirror.Cluster(centre), options)
}

func printTotals(ctx context.Context, out io.Writer, centre *skiff.DB) error {
	all := 0
	for _, name := range branches {
		total := 0
		it := centre.WithContext(ctx).NewIterator(util.BytesPrefix([]byte("sales/"+name+"/")), nil)
		for it.Next() {
			amount, err := strconv.Atoi(string(it.Value()))
			if err != nil {
				it.Release()
				return err
			}
			total += amount
		}
		it.Release()
		if err := it.Error(); err != nil {
			return err
		}

		fmt.Fprintf(out, "%s has sold for %d\n", name, total)
		all += total
	}

	_, err := fmt.Fprintf(out, "together: %d\n", all)
	return err
}
