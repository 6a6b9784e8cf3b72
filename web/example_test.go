package web_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/web"
)

// This service streams a table's changes as server-sent events. Its streams end as soon as the
// shutdown begins, so they do not delay it. An EventSource then reconnects, and misses no change.
func ExampleServe() {
	node, cleanUp := newExampleNode() // skiff.New, without Start
	defer cleanUp()
	flags := table.New[string, bool](node.DB(), "flags/")

	shutdown, beginShutdown := context.WithCancel(context.Background())
	defer beginShutdown()

	// A stream has no deadline, so it does not use web.Func, and the server has no WriteTimeout.
	stream := func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		stop := context.AfterFunc(shutdown, cancel)
		defer stop()

		w.Header().Set("Content-Type", "text/event-stream")
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("X-Accel-Buffering", "no") // for nginx

		cursor := skiff.Cursor(r.Header.Get("Last-Event-ID"))
		for change, err := range flags.Watch(ctx, skiff.After(cursor), skiff.WithResync()) {
			if _, undecodable := errors.AsType[*table.DecodeError](err); undecodable {
				log.Print("skipping a row: ", err) // a new stream would fail at the same row
				continue
			}
			if err != nil {
				if ctx.Err() == nil {
					log.Print("closing a stream: ", err) // for example while the node starts
				}
				return // an EventSource reconnects after a 200, but not after an error status
			}

			// The events are put, delete, progress and reset, at which the client drops its flags.
			// Escaping keeps a name on one line, and in ASCII.
			fmt.Fprintf(w, "event: %v\ndata: %s=%t\nid: %s\n\n",
				change.Kind, url.QueryEscape(change.Key), change.Value, change.Cursor)
			if http.NewResponseController(w).Flush() != nil {
				return
			}
		}
	}
	enable := func(_ http.ResponseWriter, r *http.Request) error {
		return flags.Put(r.Context(), r.PathValue("name"), true)
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET /flags", stream)
	mux.Handle("POST /flags/{name}", web.Func(10*time.Second, enable))
	server := &http.Server{Handler: web.Probes(node, mux), ReadTimeout: 10 * time.Second}
	server.RegisterOnShutdown(beginShutdown)

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	// The example's client enables a flag, and reads the stream. Its call of stop stands for SIGTERM.
	var client sync.WaitGroup
	defer client.Wait()
	client.Go(func() { readFlags("http://"+l.Addr().String(), node.DB(), stop) })

	if err := web.Serve(ctx, node, server, l); err != nil {
		log.Fatal(err)
	}
	// Output:
	// data: dark=true
	// the stream has ended, with the error <nil>
}

// newExampleNode returns an in-memory node on a Unix socket.
func newExampleNode() (node *skiff.Node, cleanUp func()) {
	dir, err := os.MkdirTemp("", "skiff")
	if err != nil {
		log.Fatal(err)
	}
	node, err = skiff.New("/unix"+filepath.Join(dir, "n0.sock"), skiff.Options{InMemory: true})
	if err != nil {
		log.Fatal(err)
	}
	return node, func() { _ = os.RemoveAll(dir) }
}

// readFlags enables a flag, and reads the stream to its end. It calls stop when the flag arrives.
func readFlags(server string, db *skiff.DB, stop func()) {
	defer stop()
	enabled, err := http.Post(server+"/flags/dark", "", nil)
	if err != nil || enabled.StatusCode != http.StatusOK {
		log.Fatal(enabled, err)
	}
	enabled.Body.Close()

	// Another program stores a row that is not a bool. It precedes the flag in the stream.
	if err := db.Put([]byte("flags/broken"), []byte("maybe"), nil); err != nil {
		log.Fatal(err)
	}

	stream, err := http.Get(server + "/flags")
	if err != nil {
		log.Fatal(err)
	}
	defer stream.Body.Close()

	lines := bufio.NewScanner(stream.Body)
	for lines.Scan() {
		if strings.HasPrefix(lines.Text(), "data: dark") {
			fmt.Println(lines.Text())
			stop()
		}
	}
	fmt.Println("the stream has ended, with the error", lines.Err())
}
