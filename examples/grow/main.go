// Command grow is a shared notebook that several people write to over HTTP. It was written for
// goleveldb on one machine. After changing only the import, it also runs on three machines, and
// keeps its existing notes:
//
//	grow -db notes -http 127.0.0.1:8080
//	curl -d 'buy milk' 127.0.0.1:8080
//	curl 127.0.0.1:8080
//
// docs/leveldb.md shows how to start it on three machines. With -monitor, each machine then serves
// /metrics and /readyz.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os/signal"
	"syscall"
	"time"

	"github.com/skiffdb/skiff/leveldb" // was "github.com/syndtr/goleveldb/leveldb"
)

func main() {
	path := flag.String("db", "notes", "directory of the notes")
	address := flag.String("http", "127.0.0.1:8080", "address for browsers and curl")
	monitorAddress := flag.String("monitor", "", "address for /metrics and /readyz in a cluster")
	flag.Parse()
	if err := run(*path, *address, *monitorAddress); err != nil {
		log.Fatal(err)
	}
}

func run(path, address, monitorAddress string) error {
	config, err := leveldb.ConfigFromEnv()
	if err != nil {
		return err
	}

	if monitorAddress != "" {
		var m monitor
		stop, err := m.serve(monitorAddress)
		if err != nil {
			return err
		}
		defer stop()
		config.OnNode = m.setNode
	}

	if err := leveldb.Configure(config); err != nil {
		return err
	}
	return serveNotes(path, address)
}

// serveNotes waits until this machine has the database, and serves it until a signal or its loss.
func serveNotes(path, address string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()

	// A passive machine waits here. It does not listen yet, so it fails health checks.
	if err := leveldb.WaitActive(ctx, path); errors.Is(err, context.Canceled) {
		return nil
	} else if err != nil {
		return err
	}
	db, err := leveldb.OpenFile(path, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}

	mux := http.NewServeMux()
	mux.Handle("GET /{$}", handler(db, list))
	mux.Handle("POST /{$}", handler(db, add))
	server := &http.Server{Handler: mux, ReadTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	log.Printf("serving %s at http://%s", path, listener.Addr())

	select {
	case err := <-served:
		return err
	case <-leveldb.Lost():
		return errors.New("this machine has lost the notes: start this program again, to wait for them")
	case <-ctx.Done():
	}

	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return server.Shutdown(ending)
}

func handler(db *leveldb.DB, serve func(*leveldb.DB, http.ResponseWriter, *http.Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := serve(db, w, r); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
}

// add stores the body as a note. Its key sorts by time.
func add(db *leveldb.DB, w http.ResponseWriter, r *http.Request) error {
	note, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 64<<10))
	if err != nil {
		return err
	}
	return db.Put(fmt.Appendf(nil, "%020d-%s", time.Now().UnixNano(), rand.Text()), note, nil)
}

// list responds with all notes, one per line. It collects them first, because the first write to w
// sends the status 200, and the scan can still fail after that.
func list(db *leveldb.DB, w http.ResponseWriter, _ *http.Request) error {
	notes := db.NewIterator(nil, nil)
	defer notes.Release()

	var page []byte
	for notes.Next() {
		page = fmt.Appendf(page, "%s\n", notes.Value())
	}
	if err := notes.Error(); err != nil {
		return err
	}

	_, _ = w.Write(page) // fails only if the client has disconnected
	return nil
}
