// Command edge distributes a central configuration to many sites. Each site keeps a replica in a
// local goleveldb, which it can read while the centre is unreachable:
//
//	edge -places 3
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/mirror"
)

// options disables manifest rotation, during which goleveldb can lose committed keys. It
// also disables the buffer pool, with which a truncated table can read as "not found".
var options = &opt.Options{MaxManifestFileSize: math.MaxInt64, DisableBufferPool: true}

func main() {
	places := flag.Int("places", 3, "number of places")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, *places); err != nil {
		fmt.Fprintln(os.Stderr, "edge:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, places int) (err error) {
	dir, err := os.MkdirTemp("", "edge")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	centre, err := skiff.New("/unix"+filepath.Join(dir, "centre.sock"), skiff.Options{InMemory: true})
	if err != nil {
		return err
	}
	if err := centre.Start(ctx); err != nil {
		return err
	}

	for i := range 2 { // in the second round, each site resumes its mirror
		price := fmt.Sprintf("%d.50", 3+i)
		if err := centre.DB().Put([]byte("config/price"), []byte(price), nil); err != nil {
			return err
		}
		if err := distribute(ctx, centre.DB(), dir, places); err != nil {
			return err
		}
	}

	if err := centre.Stop(ctx); err != nil {
		return err
	}
	for i := range places {
		if err := printPrice(out, siteDir(dir, i)); err != nil {
			return err
		}
	}
	return nil
}

func siteDir(dir string, i int) string { return filepath.Join(dir, fmt.Sprintf("place%d", i+1)) }

// distribute brings all sites up to date. A real site runs mirror.Run itself, with a client from
// skiff.Dial.
func distribute(ctx context.Context, centre *skiff.DB, dir string, places int) error {
	var wg sync.WaitGroup
	results := make([]error, places)
	for i := range places {
		wg.Go(func() { results[i] = update(ctx, centre, siteDir(dir, i)) })
	}
	wg.Wait()
	return errors.Join(results...)
}

func update(ctx context.Context, centre *skiff.DB, path string) error {
	db, err := leveldb.OpenFile(path, options)
	if err != nil {
		return err
	}
	err = mirror.Run(ctx, centre, mirror.LevelDB(db), mirror.Options{Prefix: []byte("config/"), Once: true})
	return errors.Join(err, db.Close())
}

// printPrice reads the local replica, without contacting the centre.
func printPrice(out io.Writer, path string) error {
	db, err := leveldb.OpenFile(path, options)
	if err != nil {
		return err
	}
	price, err := db.Get([]byte("config/price"), nil)
	if err == nil {
		_, err = fmt.Fprintf(out, "%s sells for %s\n", filepath.Base(path), price)
	}
	return errors.Join(err, db.Close())
}
